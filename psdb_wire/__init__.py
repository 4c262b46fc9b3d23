"""The MongoDB wire protocol: message framing, compression, the TCP server and client pools."""
