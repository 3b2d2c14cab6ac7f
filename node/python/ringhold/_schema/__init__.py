"""Describes a class of actors: its state, messages and replies. The translator, clients and `testing` share this."""
