"""`p2pgan logs report`: a run as one self-contained HTML page."""
