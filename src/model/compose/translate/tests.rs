//! Translates files from memory.
