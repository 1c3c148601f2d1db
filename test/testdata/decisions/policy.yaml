# The policy for calls.json. The tools have the names that they get behind `bizra mcp --name shop`.
version: 1
extends: default
tools:
  mcp__shop__refund: {does: pays}
  mcp__shop__settle: {does: pays, arguments: {preview: dry_run}}
  mcp__shop__report: {does: reads, arguments: {text: sql}}
rules:
  - name: payment
    ask: {does: [send, write, delete], what: money}
    when: tool != "mcp__shop__refund" || args.amount > 100
  - {name: daily-refunds, deny: {tool: mcp__shop__refund}, above: {sum: amount, limit: 5000, per: day}}
  - {name: daily-stock, deny: {tool: mcp__shop__get_stock}, above: {sum: count, limit: 100, per: day}}
  - {name: small-exports, deny: {tool: mcp__shop__get_orders}, when: args.count > 100}
  - {name: one-survey, deny: {tool: mcp__shop__get_survey}, when: 'earlier.exists(c, c.tool == "mcp__shop__get_survey")'}
