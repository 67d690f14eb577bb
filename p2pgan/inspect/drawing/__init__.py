"""Inline SVG drawings for the report, styled by `static/drawing.css` and `static/theme.css`.

They stretch with their container while text keeps its size, and never rely on color alone. `told`
is always the text alternative.
"""
