"""The command line. `app.py` lists the commands; most other modules hold one command or group."""
