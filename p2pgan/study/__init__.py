"""Studies: separate sites that train one generator at their own pace, without a server."""
