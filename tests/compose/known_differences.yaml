# The scenarios in which Coracle differs from Docker on purpose. docs/reference/compose.md lists each for users.
# An entry is `NAME: reason` for a scenario's output, or `NAME.config: reason` for its `config`.
changed-secret-after-restart: the files of secrets and configs are copies, which only up sends, so restart is refused
