"""Write statements: documents on their way in, retries, what an answer waits for."""
