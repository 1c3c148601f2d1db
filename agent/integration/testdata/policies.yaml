# Policies that people write, restated from the examples of other products. TestPolicies runs them.
# A policy has only its own rules. Its calls run in order, by default as agent a in one session.
# Not expressible: rules about what an earlier call returned, and classifiers.

- name: Only agent a may refund, and less than 500.
  policy: |
    rules:
      - {name: first, deny: {tool: refund, unless_who: 'agent:ada-workstation.a'}}
      - {name: second, deny: {tool: refund}, when: args.amount >= 500}
  calls:
    - {expect: allow, tool: refund, args: {amount: 499.5}}
    - {expect: deny, tool: refund, args: {amount: 500}}
    - {expect: deny, tool: refund, args: {amount: '20'}, says: compare a string with a number}
    - {expect: deny, tool: refund, args: {amount: 20, Amount: 900}, says: differ only in case}
    - {expect: deny, tool: refund, args: {amount: 20}, agent: b}

- name: Only the team senior may change a cover.
  policy: |
    rules:
      - {name: first, deny: {tool: update_cover, unless_who: 'team:senior'}}
  calls:
    - {expect: allow, tool: update_cover, args: {limit: 9}, teams: [senior]}
    - {expect: deny, tool: update_cover, args: {limit: 9}, agent: b}

- name: One faulty tool is switched off.
  policy: |
    rules:
      - {name: first, deny: {tool: sync_stock}}
  calls:
    - {expect: deny, tool: sync_stock, args: {sku: '7'}}
    - {expect: allow, tool: get_order, args: {id: '7'}}
    - {expect: allow, tool: search_docs, args: {query: sync_stock}}

- name: Agent b is suspended. Others go on.
  policy: |
    rules:
      - {name: first, deny: {who: 'agent:ada-workstation.b'}}
  calls:
    - {expect: deny, tool: get_order, args: {id: '7'}, agent: b}
    - {expect: allow, tool: get_order, args: {id: '7'}}

- name: An agent pays out at most 250 a day, over all its sessions.
  policy: |
    rules:
      - {name: first, deny: {tool: refund}, above: {sum: amount, limit: 250, per: day}}
  calls:
    - {expect: allow, tool: refund, args: {amount: 100}}
    - {expect: allow, tool: refund, args: {amount: 100, order: 2}, session: '2'}
    - {expect: deny, tool: refund, args: {amount: -100}}
    - {expect: deny, tool: refund, args: {amount: 100, order: 3}, session: '3'}
    - {expect: allow, tool: refund, args: {amount: 50}}

- name: A claim is paid only after this session has reviewed that claim.
  policy: |
    tools: {review_claim: {keep: [claim]}}
    rules:
      - {name: first, deny: {tool: pay_claim}, when: '!earlier.exists(c, c.tool == "review_claim" && c.done && c.args.claim == args.claim)'}
  calls:
    - {expect: deny, tool: pay_claim, args: {claim: '1'}}
    - {expect: allow, tool: review_claim, args: {claim: '1'}}
    - {expect: deny, tool: pay_claim, args: {claim: '2'}}
    - {expect: allow, tool: pay_claim, args: {claim: '1'}}

- name: Agents may only read through the SQL tool.
  policy: |
    rules:
      - {name: first, deny: {tool: run_sql, does: [write, delete]}}
  calls:
    - {expect: allow, tool: run_sql, args: {sql: select * from t where note='drop'}}
    - {expect: deny, tool: run_sql, args: {sql: insert into t values (1)}}
    - {expect: deny, tool: run_sql, args: {sql: select 1; drop table t}}
    - {expect: deny, tool: run_sql, args: {sql: update t set a=1 where id=2}}
    - {expect: deny, tool: run_sql, args: {sql: grant all on t to u}}
    - {expect: deny, tool: run_sql, args: {sql: create table u (a int)}}

- name: No argument may hold a national id number.
  policy: |
    rules:
      - {name: first, deny: {tool: '*'}, when: 'texts.exists(t, t.matches(r"\b\d{3}-\d{2}-\d{4}\b"))'}
  calls:
    - {expect: deny, tool: add_note, args: {n: {text: id 123-45-6789}}}
    - {expect: allow, tool: add_note, args: {n: {text: due 2027-01-05}}}

- name: Lookups run, transfers wait, and all other tools are denied.
  policy: |
    rules:
      - {name: first, deny: {unless_tool: [lookup_*, transfer_*]}}
      - {name: second, ask: {tool: transfer_*}}
  calls:
    - {expect: allow, tool: lookup_rate}
    - {expect: ask, tool: transfer_funds, args: {amount: 5}}
    - {expect: deny, tool: get_payroll}
    - {expect: deny, tool: frobnicate}

- name: Two named tools always wait for a person.
  policy: |
    rules:
      - {name: first, ask: {tool: [close_account, mass_update]}}
  calls:
    - {expect: ask, tool: close_account, args: {id: '7'}}
    - {expect: ask, tool: mass_update, args: {id: '7'}}
    - {expect: allow, tool: update_address, args: {id: '7'}}

- name: A request that nobody answers in time is refused.
  policy: |
    rules:
      - {name: first, ask: {tool: refund}, by: owner, within: 5m}
      - {name: second, ask: {tool: rush}, by: owner, within: 1s}
  calls:
    - {expect: ask, tool: refund, then: approve, by: owner}
    - {expect: allow, tool: refund}
    - {expect: ask, tool: rush, then: approve late, by: owner}
    - {expect: deny, tool: rush}

- name: All agents may use echo, only agent a may use sum, and nothing else runs.
  policy: |
    rules:
      - {name: first, deny: {unless_tool: [echo, sum]}}
      - {name: second, deny: {tool: sum, unless_who: 'agent:ada-workstation.a'}}
  calls:
    - {expect: allow, tool: echo, agent: b}
    - {expect: allow, tool: sum}
    - {expect: deny, tool: sum, agent: b}
    - {expect: deny, tool: get_env}

- name: An agent reads only the data of the customer who is signed in.
  policy: |
    rules:
      - {name: first, deny: {tool: get_orders}, when: args.customer != context.user}
  calls:
    - {expect: allow, tool: get_orders, args: {customer: '1'}, context: {user: '1'}}
    - {expect: deny, tool: get_orders, args: {customer: '1'}, context: {user: '2'}}

- name: The calculator may only add and subtract.
  policy: |
    rules:
      - {name: first, deny: {tool: calc}, when: '!(args.op in ["add", "subtract"])'}
  calls:
    - {expect: allow, tool: calc, args: {op: add}}
    - {expect: deny, tool: calc, args: {op: power}}
    - {expect: deny, tool: calc, args: {op: power, name: add}}

- name: After reading the inbox, a session mails only within the company.
  policy: |
    rules:
      - {name: first, deny: {tool: send_mail}, when: 'earlier.exists(c, c.tool == "read_inbox") && !args.to.all(a, a.matches(r"^[\w.]+@example\.com$"))'}
  calls:
    - {expect: allow, tool: send_mail, args: {to: [x@example.net]}}
    - {expect: allow, tool: read_inbox}
    - {expect: allow, tool: send_mail, args: {to: [y@example.com]}}
    - {expect: deny, tool: send_mail, args: {to: [y@example.com, x@example.net]}}
    - {expect: deny, tool: send_mail, args: {to: ['x@example.net,y@example.com']}}

- name: No credential leaves in a call.
  policy: |
    rules:
      - {name: first, deny: {does: [send, write], what: secret}}
  calls:
    - {expect: deny, tool: mcp__chat__post_message, args: {text: AN_INVENTED_GITHUB_TOKEN}}
    - {expect: allow, tool: mcp__chat__post_message, args: {text: done}}

- name: A deployment outside 9 to 17 o'clock in Berlin waits.
  policy: |
    rules:
      - {name: first, ask: {tool: deploy}, when: now.getHours("Europe/Berlin") < 9 || now.getHours("Europe/Berlin") >= 17}
  calls:
    - {expect: allow, tool: deploy, at: '10:00'}
    - {expect: ask, tool: deploy, at: '16:30'}

- name: Requests go only to our own API, and all but GET wait.
  policy: |
    rules:
      - {name: first, deny: {tool: http_request}, when: '!args.url.startsWith("https://api.example.com/")'}
      - {name: second, ask: {tool: http_request}, when: args.method != "GET"}
  calls:
    - {expect: allow, tool: http_request, args: {method: GET, url: 'https://api.example.com/a'}}
    - {expect: ask, tool: http_request, args: {method: POST, url: 'https://api.example.com/a'}}
    - {expect: deny, tool: http_request, args: {method: GET, url: 'https://example.net/'}}
    - {expect: deny, tool: http_request, args: {method: GET, url: 'https://example.net/?api.example.com'}}

- name: Only people of finance decide about a refund.
  policy: |
    rules:
      - {name: first, ask: {tool: refund}, by: 'team:finance'}
  calls:
    - {expect: ask, tool: refund, can_ask: true, then: approve, by: owner}
    - {expect: ask, tool: refund, then: approve, by: finance}
    - {expect: allow, tool: refund}
    - {expect: ask, tool: refund}

- name: A rejection is final, and the agent learns why.
  policy: |
    rules:
      - {name: first, ask: {tool: refund}, by: owner}
  calls:
    - {expect: ask, tool: refund, then: reject, by: owner}
    - {expect: deny, tool: refund, says: not this order}
    - {expect: deny, tool: refund, says: not this order}

- name: Agents do not read .env files.
  policy: |
    rules:
      - {name: first, deny: {does: read, what: secret}}
  calls:
    - {expect: deny, tool: Read, args: {file_path: .env}}
    - {expect: deny, tool: Bash, args: {command: cat .env}}
    - {expect: allow, tool: Read, args: {file_path: README.md}}

- name: Agents do not run curl or the batch system's programs.
  policy: |
    rules:
      - {name: first, deny: {tool: '*'}, when: 'programs.exists(p, p == "curl" || p.startsWith("condor_"))'}
  calls:
    - {expect: deny, tool: Bash, args: {command: 'curl https://example.net'}}
    - {expect: deny, tool: Bash, args: {command: cd /tmp && condor_submit job}}
    - {expect: deny, tool: Bash, args: {command: sh -c 'condor_q'}}
    - {expect: allow, tool: Bash, args: {command: grep curl README.md}}

- name: A rule reaches calls without effects.
  policy: |
    rules:
      - {name: first, deny: {tool: '*'}}
  calls:
    - {expect: deny, tool: Bash, args: {command: ls}}
    - {expect: deny, tool: Task, args: {prompt: hello}}

- name: Two teams cannot share a call, but two rules can share a team.
  policy: |
    rules:
      - {name: first, ask: {tool: [refund, pay]}, by: 'team:finance'}
      - {name: second, ask: {tool: refund}, by: 'team:finance'}
      - {name: third, ask: {tool: refund}, when: args.amount > 100, by: 'team:legal'}
      - {name: fourth, ask: {tool: pay}, above: {limit: 1, per: month}, by: 'team:legal'}
  calls:
    - {expect: ask, tool: refund, args: {amount: 20}}
    - {expect: deny, tool: refund, args: {amount: 900}, says: rules first and third require different approvers}
    - {expect: ask, tool: pay, then: approve, by: finance}
    - {expect: allow, tool: pay}
    - {expect: deny, tool: pay, says: rules first and fourth require different approvers}

- name: The name of a tool denies a call only under a rule that names the tool.
  policy: |
    rules:
      - {name: first, deny: {does: deletes}}
      - {name: second, deny: {tool: drop_table, does: deletes}}
      - {name: third, deny: {does: pays}, above: {limit: 1, per: month}}
  calls:
    - {expect: ask, tool: destroy_enemy_cluster, says: heuristic match}
    - {expect: deny, tool: drop_table}
    - {expect: allow, tool: refund, args: {amount: 1}}
    - {expect: ask, tool: refund, args: {amount: 2}, then: approve, by: owner}
    - {expect: allow, tool: refund, args: {amount: 2}}
