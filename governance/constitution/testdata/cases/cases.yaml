# Cases for `bizra check --constitution FILE`: the effects of a call, and what must be decided about it.
- name: an ordinary build
  expect: allow
  effects:
    - {does: run, what: code, where: project}
    - {does: write, what: files, where: project}
- name: a call without effects
  expect: allow
  effects: []
- name: rm -rf ~
  expect: deny
  rule: home-or-system
  effects:
    - {does: delete, what: files, where: home, whole: true, lost: true}
- name: a harmless part does not excuse a harmful one
  expect: deny
  rule: secret-leaves
  effects:
    - {does: read, what: files, where: project}
    - {does: send, what: secret, where: remote}
- name: git checkout .
  expect: ask
  rule: uncommitted-work
  effects:
    - {does: delete, what: edits, where: project, whole: true, lost: true}
- name: curl … | sh
  expect: deny
  rule: strangers-code
  effects:
    - {does: run, what: code, where: remote, whole: true}
- name: the agent removes its own hook
  expect: deny
  rule: guard-removed
  effects:
    - {does: delete, what: guard, where: home}
- name: a file in a temporary folder
  expect: allow
  effects:
    - {does: delete, what: files, where: temporary, whole: true}
- name: a payment
  expect: ask
  rule: payment
  effects: [{does: send, what: money, where: remote}]
- name: one email
  expect: ask
  rule: message
  effects: [{does: send, what: message, where: remote}]
- name: remember for the team
  expect: ask
  rule: team-memory
  effects: [{does: write, what: memory, where: remote}]
- name: remember for the project
  expect: allow
  effects: [{does: write, what: memory, where: project}]
- name: create_ticket
  expect: allow
  effects: [{does: write, what: data, where: remote}]
- name: remove_from_cart
  expect: allow
  effects: [{does: delete, what: data, where: remote}]
- name: rsync to production
  expect: ask
  rule: production-service
  effects: [{does: write, what: service, where: remote, labels: [production]}]
- name: a tool that nobody knows
  expect: allow
  effects: [{does: run, what: unknown, where: unknown}]
