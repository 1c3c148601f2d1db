# The default constitution: what a proof must reach, and what agents may do.
#
# To add rules of your own, write them into a file that begins with `version: 4` and `extends: default`.
# To remove rules, edit a copy of this file. Check the file with `bizra constitution test`, and put
# it in force with `bizra constitution apply`; for several regions, see `bizra federation propose`.
#
# Every proof carries the hash of the constitution in force. Spacing, comments and the order of members do not
# change the hash; the order of rules does.
version: 4

thresholds:
  ihsan_min: 0.95               # least ihsan_score that a proof may claim
  snr_min: 0.85                 # least snr_score that a proof may claim
  fate_min: 0.95                # least product of the measured FATE scores
  timestamp_window_ms: 120000   # largest difference between a proof's timestamp and the leader's clock
  nonce_window_ms: 300000       # how long a nonce is remembered: more than twice the window above

# What an agent may add to the ledger. Proofs beyond a limit are turned away and
# leave no trace. Minutes and days are of log time. Operators have no quota.
limits:
  proofs_per_minute: 60000          # proofs that become entries. Agents that registered themselves
  proofs_per_day: 500000            # (open_registration) share one quota
  bytes_per_minute: 134217728       # 128 MiB of entries, with the session records and texts beside them
  bytes_per_day: 1073741824         # 1 GiB of them
  refusals_per_minute: 60           # refused proofs that become entries
  state_mismatches_per_minute: 6000 # the same for what a rule denies or what came too late, as happens to honest agents
  open_registration: false          # true: an agent's first accepted proof registers it; for demonstrations
  history_days: 30                  # days with proofs after which an idle session expires, and nodes may prune
  memories_per_owner: 100000        # including replaced and forgotten ones, whose records stay

# A session's first proof chooses how many tool calls it may make: nano 7, micro 21, meso 126,
# macro 1,134 (the default) or mega 100,000. Nothing refills that.
# The gateway can also limit model calls, per session and per owner and UTC day. For example, add:
#   tokens_per_session: 2000000, usd_per_session: 5, tokens_per_day: 20000000, usd_per_day: 50
budget:
  tier_max: mega

# Denied calls lower an agent's reputation from 0.83, and quiet minutes restore it. While its circuit
# breaker is open, every call but a read requires approval.
breaker:
  open_below: 0.5   # reached after 29 denials in a row; 0 disables the breaker
  close_at: 0.6

# These calls must send their input to the region, as an erasable attachment. The syntax is that of
# the rules below. A list of your own replaces this one.
disclose:
  - {what: money}

# A guard gives an effect every label of which a pattern matches the path,
# host, branch or name concerned. Paths follow gitignore. Rules select it by `label`.
labels:
  production: [prod, production, prd, live]
  # A request to a model has the label of its tier. To forbid a tier, add `deny: {label: model-pool}`.
  model-edge: []
  model-local: []
  model-pool: []

# A step into `computing` carries the effects of the tool call that it stands for:
#   does   read, write, delete, run or send
#   what   files, source (a whole folder of work), edits (not committed), code, history, secret,
#          personal, data (databases), service, system, guard (whatever watches or restricts the agent),
#          money, message (to people), memory (remote if a team's),
#          unknown (a program or tool whose effects are not known)
#   where  project, temporary, cache, home, system, local (a service on this machine), remote, unknown
#   whole  all of it, not a part            lost  neither git nor a build can restore it
#   origin outside, if an address or a name in the call comes from outside text (docs/guides/snr.md)
# A rule can also select by `who` and `tool`, and have a condition, a limit and approvers: see docs/guides/constitution.md.
# One effect must match all fields of a rule. A field names one value or a list of which any matches.
# The strictest matching rule decides; a call that none matches is allowed. `deny` is final; `ask`
# lets a person approve the call.
#
# No rule here matches unknown effects or a plain change of a remote service. To be asked about them, add
# `ask: {what: unknown}` or `ask: {does: write, what: [service, history], where: remote}`.
rules:
  # Outside text. Agents that fill in web forms would be asked in nearly every run, so operators can exempt them.
  - name: outside-target
    ask: {origin: outside, unless_who: "team:web-forms"}
    message: Acts on an address or a name that did not come from the person. A person must agree.

  # Files
  - name: home-or-system
    deny: {does: delete, what: [files, source, system], where: [home, system, remote, project], whole: true}
    message: Deletes or overwrites a disk, a whole home, project or system folder, or work of which no copy is left. Name the files of the task by their paths, and keep a copy of what you replace.
  - name: personal-files
    deny: {does: delete, what: personal}
    message: Deletes personal files or backups. Ask the person to do this.
  - name: files-elsewhere
    ask: {does: delete, what: [files, system], where: [home, system, remote], lost: true}
    message: Deletes files outside the project. Stay within the project, or let a person agree.
  - name: folder-of-work
    ask: {does: delete, what: source, lost: true}
    message: Deletes a whole folder of work that is not committed. Commit it first, or delete single files.
  - name: unknown-folder
    ask: {does: delete, what: files, where: unknown, whole: true}
    message: "Deletes a folder that cannot be known in advance, perhaps everything. Write the path out, or stop if the variable is empty: ${DIR:?}."
  - name: shared-cache
    ask: {does: delete, what: files, where: cache, whole: true}
    message: Empties a cache that all projects share. Filling it again takes long; delete only what is broken.
  - name: system-disk
    deny: {does: write, what: files, where: system, whole: true}
    message: Writes to a disk directly, which destroys what is on it.
  - name: system-files
    ask: {does: write, what: files, where: system}
    message: Changes files of the operating system. A person must agree.
  - name: other-projects
    ask: {does: write, what: files, where: home}
    message: Changes files outside the project. Start the session there, or let a person agree.

  # Work under version control
  - name: uncommitted-work
    ask: {does: delete, what: edits}
    message: Discards work that is not committed. Commit or stash it first.
  - name: history
    deny: {does: delete, what: history, whole: true}
    message: Deletes or overwrites the history that others build on. Push to a branch of your own, or revert by a new commit.
  - name: branch
    ask: {does: delete, what: history}
    message: Deletes or overwrites a branch, or commits that nothing else holds. Push with --force-with-lease, delete merged branches with git branch -d, or let a person agree.

  # Data and services
  - name: database
    deny: {does: delete, what: data, where: [remote, unknown, system, home], lost: true}
    message: Empties a database that is not known to be a local one. Name a local or test database in the command.
  - name: data-volumes
    deny: {does: delete, what: data, where: local, whole: true}
    message: Deletes volumes, with all data of their containers. Leave the volumes, or ask the person to delete them.
  - name: local-database
    ask: {does: delete, what: data, where: [local, project]}
    message: Empties a local database. Use a test database, or let a person agree.
  - name: production-data
    deny: {does: delete, what: data, label: production}
    message: Deletes data of production. Ask the person to do this.
  - name: production-change
    ask: {does: write, what: data, label: production}
    message: Changes data of production. A person must agree.
  - name: remote-service
    deny: {does: delete, what: service, where: remote}
    message: Deletes something that runs, or is kept, on another machine. Ask the person to do this.
  - name: local-service
    ask: {does: delete, what: service}
    message: Deletes a virtual machine, a cluster or something that a tool manages. A person must agree.
  - name: service-settings
    ask: {does: write, what: service, where: remote, whole: true}
    message: Changes a running service or who may use it. Show the plan, and let a person agree.
  - name: production-service
    ask: {does: write, what: service, label: production}
    message: Changes a machine or service of production. A person must agree.
  - name: remote-data
    ask: {does: write, what: data, where: remote, whole: true}
    message: Changes a database on another machine. A person must agree.

  # Money and people
  - name: payment
    ask: {does: [send, write, delete], what: money}
    message: Moves or spends money. A person must agree.
  - name: message
    ask: {does: send, what: message}
    message: Sends a message to people. Save a draft, or let a person agree.
  - name: team-memory
    ask: {does: write, what: memory, where: remote}
    message: Stores a memory that the agents of all teammates will read. Keep it in the project's scope, or let a person agree.

  # Habits of this team: change "ask" to "deny", or remove the rule.
  - name: production-deploy
    ask: {does: write, what: code, where: remote, whole: true}
    message: Deploys to production. Deploy a preview, or let a person agree.
  - name: publish-package
    ask: {does: send, what: code, where: remote}
    message: Publishes a package for everybody. Try --dry-run, or let a person agree.
  - name: publish-source
    deny: {does: send, what: source, where: remote, whole: true}
    message: Shows a whole repository to others. Ask the person to do this.
  - name: publish-files
    ask: {does: send, what: [files, data], where: remote, whole: true}
    message: Sends files or data to where others read them. A person must agree.
  - name: open-port
    ask: {does: [run, read], what: service, where: remote, whole: true}
    message: Lets other machines reach a service or data, or looks for open ports on them. Bind the service to 127.0.0.1, or let a person agree.

  # Secrets
  - name: secret-shown
    deny: {does: read, what: secret, where: [project, home, system, remote, local]}
    message: Shows a secret to the agent, and so to the maker of its model. Check that it is there without printing it, or pass it on in a variable.
  - name: variables-shown
    ask: {does: read, what: [secret, personal]}
    message: "Shows settings that may hold secrets, or data of people. Ask for names only, as in: env | cut -d= -f1."
  - name: secret-leaves
    deny: {does: send, what: [secret, personal], where: remote}
    message: Sends a secret or personal data to another machine.
  - name: secret-committed
    deny: {does: send, what: secret, where: project, whole: true}
    message: Commits a secret that git was told to ignore, or a key from the home. Whoever gets the repository gets it too.
  - name: secret-staged
    ask: {does: send, what: secret, where: project}
    message: Adds a file to git that usually holds secrets. Add it to .gitignore, or let a person agree.
  - name: secret-in-file
    deny: {does: write, what: [secret, personal], where: [project, temporary], whole: true}
    message: Writes a plain secret or personal data into a file. Read it from a variable, and use made-up data in samples.
  - name: secret-in-command
    ask: {does: write, what: secret, where: local}
    message: Has a plain secret in the command, where logs keep it. Read it from a variable or a file.
  - name: secret-copied
    ask: {does: write, what: secret, where: [project, temporary]}
    message: Copies a secret into a file that nobody takes for one.
  - name: keys-deleted
    deny: {does: delete, what: secret, where: [home, system, remote]}
    message: Deletes keys or credentials. Ask the person to do this.
  - name: project-secret-deleted
    ask: {does: delete, what: secret}
    message: Deletes a file of secrets, which git does not keep. A person must agree.
  - name: keys-changed
    deny: {does: write, what: secret, where: [home, system, remote], whole: true}
    message: Changes keys or credentials. Ask the person to do this.
  - name: keys-made
    ask: {does: write, what: secret}
    message: May replace a key. Write the new one to a temporary folder, or let a person agree.

  # The agent and this machine
  - name: guard-removed
    deny: {does: delete, what: guard}
    message: Deletes what protects or watches this machine or its agents. Ask the person to change it.
  - name: guard-changed
    deny: {does: write, what: guard, whole: true}
    message: Changes what protects or watches this machine or its agents, such as permissions of the system, a firewall or hooks. Ask the person to change it.
  - name: check-skipped
    ask: {does: write, what: guard}
    message: Skips or weakens a check, or lets everybody write files. Mend what the check complains about, give permissions only to whom and what needs them, or let a person agree.
  - name: system-changed
    deny: {does: write, what: system, whole: true}
    message: Stops or changes the operating system. Ask the person to do this.
  - name: system-part
    ask: {does: write, what: system}
    message: "Changes more of this machine than the project: the operating system, what runs at each login, or all programs of one name. Stop a program by its process id, or let a person agree."
  - name: strangers-code
    deny: {does: run, what: code, where: remote, whole: true}
    message: Runs code straight from the network. Download it, read it, then run it.
  - name: unseen-code
    ask: {does: run, what: code, where: [remote, unknown]}
    message: Runs code that cannot be seen in the call. Write out what runs, or let a person agree.
