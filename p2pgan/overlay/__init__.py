"""The overlay: its graph, generators, analysis and drawing; file formats are in `formats/`."""
