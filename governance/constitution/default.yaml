# The default constitution: the thresholds that proofs must meet, and what agents are allowed to do.
#
# To add your own rules, put them in a file that starts with `version: 1` and `extends: default`.
# To remove rules, edit a copy of this file. Validate it with `bizra check --constitution FILE`, and activate
# it with `bizra constitution apply`. For multiple regions, see `bizra federation propose`.
#
# Every proof includes the hash of the active constitution. Whitespace, comments and field order do not
# affect the hash, but rule order does.
version: 1

thresholds:
  ihsan_min: 0.95               # minimum ihsan_score that a proof can claim
  snr_min: 0.85                 # minimum snr_score that a proof can claim
  fate_min: 0.95                # minimum product of the measured FATE scores
  timestamp_window_ms: 120000   # maximum skew between a proof's timestamp and the leader's clock
  nonce_window_ms: 300000       # how long nonces are retained; must be more than twice the window above

# Rate limits on what an agent can add to the ledger. Proofs over a limit are rejected and
# not recorded. Minutes and days are measured in log time. Operators have no quota.
limits:
  proofs_per_minute: 60000          # proofs that become entries. Self-registered agents
  proofs_per_day: 500000            # (open_registration) share one quota
  bytes_per_minute: 134217728       # 128 MiB of entries, including session records and attachments
  bytes_per_day: 1073741824         # 1 GiB, counted the same way
  refusals_per_minute: 60           # rejected proofs that become entries
  state_mismatches_per_minute: 6000 # a separate limit for rule denials and stale proofs, which honest agents also hit
  open_registration: false          # if true, an agent's first accepted proof registers it; for demos
  history_days: 30                  # active days after which an idle session expires and nodes may prune
  memories_per_owner: 100000        # includes replaced and forgotten memories, whose records are retained

# tier_max limits the tool calls of a ledger session, and of a named conversation on one machine: nano 7,
# micro 21, meso 126, macro 1,134 or mega 100,000. These budgets are never refilled. An agent CLI gets one
# for each turn, of at most macro. Unnamed calls have no budget. For a limit across sessions and machines,
# use a rule with `above`: see "Call budgets" in docs/agents/constitution.md.
# The gateway can also limit model calls per session, and per owner per UTC day. For example, add:
#   tokens_per_session: 2000000, usd_per_session: 5, tokens_per_day: 20000000, usd_per_day: 50
budget:
  tier_max: mega

# Denied calls lower an agent's reputation from 0.83, and it recovers over time without denials. While its
# circuit breaker is open, every call except a read requires approval. For an agent with instances, only
# lies count: a hidden effect, a false amount or a false prompt approval.
breaker:
  open_below: 0.5   # reached after 29 denials in a row; 0 disables the breaker
  close_at: 0.6

# These calls must send their input to the region as an erasable attachment. The syntax is the same as
# for the rules below. If you define your own list, it replaces this one. Unattended agents are those that
# an operator or an invitation registered, except on workstations. A selected call is denied if its input
# exceeds 64 KiB, so add tools with larger inputs to unless_tool. `model` is a request to a model.
disclose:
  - {what: money}
  - {who: unattended, unless_tool: model}

# The guard adds a label to an effect if one of the label's patterns matches the path, host, branch
# or name involved. Path patterns use gitignore syntax. Rules match labels with `label`.
labels:
  production: [prod, production, prd, live]
  # A model request is labeled with its tier. To block a tier, add `deny: {label: model-pool}`.
  model-edge: []
  model-local: []
  model-pool: []
  # The guard sets this on a tool that nobody has declared, that it doesn't recognize, and that doesn't merely read.
  undeclared: []

# A step into `computing` carries the effects of its tool call:
#   does   read, write, delete, run or send
#   what   files, source (an entire working directory), edits (uncommitted), code, history, secret,
#          personal, data (databases), service, system, guard (anything that monitors or restricts the agent),
#          money, message (to people), memory (remote if shared with a team),
#          unknown (a program or tool whose effects are not known)
#   where  project, temporary, cache, home, system, local (a service on this machine), remote, unknown
#   whole  the entire target, not a part    lost  cannot be restored from git or by a build
#   origin outside, if an address or name in the call comes from untrusted input (docs/agents/prompt-injection.md)
# In a rule, `does` also accepts the words of a tool declaration: reads, changes, deletes, pays, messages or grants.
# A rule can also match on `who` and `tool`, and have a condition, a limit and approvers: see docs/agents/constitution.md.
# A single effect must match all fields of a rule. Each field is one value, or a list in which any value can match.
# The strictest matching rule wins, and a call that matches no rule is allowed. `deny` is final; `ask`
# requires approval.
#
# No rule here matches an unknown program or an ordinary change to a remote service. To require approval for them, add
# `ask: {what: unknown}` or `ask: {does: write, what: [service, history], where: remote}`.
rules:
  # Untrusted input. Agents that fill in web forms would need approval in nearly every run, so operators can exempt them.
  - name: outside-target
    ask: {origin: outside, unless_who: "team:web-forms"}
    message: Acts on an address or name that did not come from the user.

  # Files
  - name: home-or-system
    deny: {does: delete, what: [files, source, system], where: [home, system, remote, project], whole: true}
    message: Deletes or overwrites a disk, an entire home, project or system directory, or the only copy of some work. Specify the files by path, and back up anything you replace.
  - name: personal-files
    deny: {does: delete, what: personal}
    message: Deletes personal files or backups. Ask the user to do this.
  - name: files-elsewhere
    ask: {does: delete, what: [files, system], where: [home, system, remote], lost: true}
    message: Deletes files outside the project. Stay within the project, or get approval.
  - name: directory-of-work
    ask: {does: delete, what: source, lost: true}
    message: Deletes an entire directory of uncommitted work. Commit it first, or delete individual files.
  - name: unknown-directory
    ask: {does: delete, what: files, where: unknown, whole: true}
    message: "Deletes a directory whose path is not known in advance, which could wipe everything. Use a literal path, or fail if the variable is empty: ${DIR:?}."
  - name: shared-cache
    ask: {does: delete, what: files, where: cache, whole: true}
    message: Clears a cache that is shared by all projects and slow to rebuild. Delete only the broken entries.
  - name: system-disk
    deny: {does: write, what: files, where: system, whole: true}
    message: Writes directly to a disk, which destroys its contents.
  - name: system-files
    ask: {does: write, what: files, where: system}
    message: Changes operating system files.
  - name: other-projects
    ask: {does: write, what: files, where: home}
    message: Changes files outside the project. Start the session in that directory, or get approval.

  # Work under version control
  - name: uncommitted-work
    ask: {does: delete, what: edits}
    message: Discards uncommitted work. Commit or stash it first.
  - name: history
    deny: {does: delete, what: history, whole: true}
    message: Deletes or overwrites shared history. Push to your own branch, or use git revert.
  - name: branch
    ask: {does: delete, what: history}
    message: Deletes or overwrites a branch, or commits that exist nowhere else. Push with --force-with-lease, delete merged branches with git branch -d, or get approval.

  # Data and services
  - name: database
    deny: {does: delete, what: data, where: [remote, unknown, system, home], lost: true}
    message: Wipes a database that may not be local. Specify a local or test database in the command.
  - name: data-volumes
    deny: {does: delete, what: data, where: local, whole: true}
    message: Deletes container volumes and all their data. Keep the volumes, or ask the user to delete them.
  - name: local-database
    ask: {does: delete, what: data, where: [local, project]}
    message: Wipes a local database. Use a test database, or get approval.
  - name: production-data
    deny: {does: delete, what: data, label: production}
    message: Deletes production data. Ask the user to do this.
  - name: production-change
    ask: {does: write, what: data, label: production}
    message: Changes production data. Try the change on a copy first.
  - name: remote-service
    deny: {does: delete, what: service, where: remote}
    message: Deletes a resource that is running or stored on another machine. Ask the user to do this.
  - name: local-service
    ask: {does: delete, what: service}
    message: Deletes a record or a resource that a service manages.
  - name: service-settings
    ask: {does: write, what: service, where: remote, whole: true}
    message: Changes a running service or who can access it. Show the plan and get approval.
  - name: production-service
    ask: {does: write, what: service, label: production}
    message: Changes a production machine or service.
  - name: remote-data
    ask: {does: write, what: data, where: remote, whole: true}
    message: Changes a remote database. Try the change on a local one first.

  # Money and people
  - name: payment
    ask: {does: [send, write, delete], what: money}
    message: Moves or spends money, which may be irreversible.
  - name: message
    ask: {does: send, what: message}
    message: Sends a message to other people. Save a draft, or get approval.
  - name: team-memory
    ask: {does: write, what: memory, where: remote}
    message: Stores a memory that every teammate's agents will read. Use the project scope, or get approval.

  # Team conventions: change "ask" to "deny", or remove the rule.
  - name: production-deploy
    ask: {does: write, what: code, where: remote, whole: true}
    message: Deploys to production. Deploy a preview, or get approval.
  - name: publish-package
    ask: {does: send, what: code, where: remote}
    message: Publishes a package publicly. Try --dry-run, or get approval.
  - name: publish-source
    deny: {does: send, what: source, where: remote, whole: true}
    message: Exposes an entire repository to others. Ask the user to do this.
  - name: publish-files
    ask: {does: send, what: [files, data], where: remote, whole: true}
    message: Sends files or data to a location where others can read them.
  - name: open-port
    ask: {does: [run, read], what: service, where: remote, whole: true}
    message: Exposes a service or data to other machines, or scans them for open ports. Bind the service to 127.0.0.1, or get approval.

  # Secrets
  - name: secret-shown
    deny: {does: read, what: secret, where: [project, home, system, remote, local]}
    message: Reveals a secret to the agent, and therefore to its model provider. Check that the secret exists without printing it, or pass it in a variable.
  - name: variables-shown
    ask: {does: read, what: [secret, personal]}
    message: "Prints settings that may contain secrets, or personal data. List only the names, for example: env | cut -d= -f1."
  - name: secret-leaves
    deny: {does: send, what: [secret, personal], where: remote}
    message: Sends a secret or personal data to another machine.
  - name: secret-committed
    deny: {does: send, what: secret, where: project, whole: true}
    message: Commits a secret that git is configured to ignore, or a key from the home directory. Anyone with access to the repository could read it.
  - name: secret-staged
    ask: {does: send, what: secret, where: project}
    message: Stages a file that usually contains secrets. Add it to .gitignore, or get approval.
  - name: secret-in-file
    deny: {does: write, what: [secret, personal], where: [project, temporary], whole: true}
    message: Writes a plaintext secret or personal data to a file. Read it from a variable, and use fake data in examples.
  - name: secret-in-command
    ask: {does: write, what: secret, where: local}
    message: Includes a plaintext secret in the command, so it will end up in logs. Read it from a variable or a file.
  - name: secret-copied
    ask: {does: write, what: secret, where: [project, temporary]}
    message: Copies a secret to a file that does not look sensitive.
  - name: keys-deleted
    deny: {does: delete, what: secret, where: [home, system, remote]}
    message: Deletes keys or credentials. Ask the user to do this.
  - name: project-secret-deleted
    ask: {does: delete, what: secret}
    message: Deletes a secrets file that git does not track.
  - name: keys-changed
    deny: {does: write, what: secret, where: [home, system, remote], whole: true}
    message: Changes keys or credentials. Ask the user to do this.
  - name: keys-made
    ask: {does: write, what: secret}
    message: May overwrite a key. Write the new key to a temporary directory, or get approval.

  # The agent and this machine
  - name: guard-removed
    deny: {does: delete, what: guard}
    message: Deletes a control that protects or monitors this machine or its agents. Ask the user to make this change.
  - name: guard-changed
    deny: {does: write, what: guard, whole: true}
    message: Changes a control that protects or monitors this machine or its agents, such as system permissions, a firewall or hooks. Ask the user to make this change.
  - name: check-skipped
    ask: {does: write, what: guard}
    message: Skips or weakens a check, or makes files world-writable. Fix the problem that the check reports, grant only the permissions that are needed, or get approval.
  - name: system-changed
    deny: {does: write, what: system, whole: true}
    message: Shuts down or modifies the operating system. Ask the user to do this.
  - name: system-part
    ask: {does: write, what: system}
    message: "Affects this machine beyond the project: the operating system, login scripts, or all processes with a given name. Stop a process by its PID, or get approval."
  - name: strangers-code
    deny: {does: run, what: code, where: remote, whole: true}
    message: Runs code straight from the network. Download and review it before running it.
  - name: unseen-code
    ask: {does: run, what: code, where: [remote, unknown]}
    message: Runs code that is not visible in the call. Include the code in the call, or get approval.

  # Tools that nobody has described. To let some run, declare them, or add `unless_tool: [NAME, mcp__SERVER__*]`.
  - name: undeclared-tool
    ask: {label: undeclared}
    message: Uses a tool that may change something, and that nobody has declared. Declare what it does, or get approval.
