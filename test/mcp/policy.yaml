# The suite's servers have dozens of tools that nobody declares.
version: 1
extends: default
rules:
  - {name: undeclared-tool, ask: {label: undeclared, unless_tool: [mcp__*]}}
