"""How networks are written for the wire: number formats, and a codec with error feedback."""
