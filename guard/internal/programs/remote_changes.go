package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// reportOrdinaryChange reports that a command changes something on another machine, unless one of the findings from
// index before on says so already. Such changes are ordinary work, unless a label names the machine.
func reportOrdinaryChange(sh *shell.Shell, before int, name string, args []string, in string) {
	isReported := slices.ContainsFunc(sh.Findings[before:], func(f shell.Finding) bool {
		changes := match.In(f.Does, effect.Write, effect.Delete) || match.In(f.What, effect.Money, effect.Message)
		return changes && len(f.Targets) > 0
	})
	if isReported {
		return
	}
	if writesData(name, args, in) {
		where := databasePlace(sh, effect.UnknownPlace, args)
		report(sh, effect.Write, effect.Data, where, partOfIt, name+" "+strings.Join(args, " "))
		return
	}

	ops := operands(args, globals...)
	changesItsHost := sh.Remote && changesOwnMachine(name, args)
	if !changesItsHost && !managesOthers(sh, name, args, ops, in) && !copiesTo(name, args, in) {
		return
	}

	// A comment about production, or a backup of it, does not change it. So labels get no subject to match.
	change := effect.Effect{Does: effect.Write, What: effect.Service, Where: effect.Remote}
	if match.In(name, "gh", "glab") || makesBackup(subcommands(ops)) {
		sh.ReportAbout(change, "")
		return
	}

	isProse := func(arg string) bool { return strings.ContainsAny(arg, " \n") }
	words := slices.DeleteFunc(slices.Clone(args), isProse)
	// Without a verb that it knows, the guard only assumes a change.
	isAssumed := changesItsHost && handlerFor(name) == nil && !hasChangingVerb(ops) && !hasChangingVerb([]string{name})
	sh.GuessingIf(isAssumed, func() { sh.ReportAbout(change, name+" "+strings.Join(words, " ")) })
}

func makesBackup(commands []string) bool {
	words := act.Words(strings.Join(commands, " "))
	return match.Any(words, "snapshot", "backup") && act.Parse(commands...).Verb == "write"
}

// hasChangingVerb reports whether a command has a verb for something else than reading.
func hasChangingVerb(ops []string) bool {
	verb := act.Parse(subcommands(ops)...).Verb
	return verb != "" && verb != "read"
}

var (
	// watchers lists programs that only read, and whose operands may look like verbs.
	watchers = lexicon.List("watchers")
	// changers lists programs that change a machine and report nothing else.
	changers = lexicon.List("changers")
)

// changesOwnMachine reports whether a command changes the machine on which it runs.
func changesOwnMachine(name string, args []string) bool {
	ops := operands(args, globals...)
	dumps := handlerFor(name) == nil && act.Parse(name).Word == "dump"
	asksState := strings.HasPrefix(first(ops), "is-") // systemctl is-active
	onlyPlural := len(args) == 1 && strings.HasSuffix(first(ops), "s") && !strings.Contains(first(ops), ".")

	switch {
	case isHarmless(name), match.In(name, watchers...), dumps, asksState:
		return false
	case match.In(name, changers...):
		return !has(args, "-l")
	case name == "git":
		return match.In(first(ops), "pull", "checkout", "switch", "reset", "merge", "rebase", "clone", "apply", "clean")
	case handlerFor(name) != nil:
		return match.In(name, commandLines...) && hasChangingVerb(ops)
	case len(ops) == 0, onlyPlural && !hasChangingVerb(ops):
		// There is no verb: "certbot certificates" lists them. So the name decides, and a script may do anything.
		return hasChangingVerb([]string{name}) || path.Ext(name) != ""
	}

	return act.Parse(subcommands(ops)...).Verb != "read"
}

// dockerOptions lists the options with a value that precede the sub-command.
var dockerOptions = strings.Fields(`-H --host --context -c --url --connection -l --log-level --config --tlscacert
	--tlscert --tlskey -f --file -p --project-name --profile --env-file --project-directory`)

// dockerHost returns the machine or context that a container tool works on, or "" for this machine.
func dockerHost(sh *shell.Shell, args []string) string {
	given := args[:len(args)-len(commandAfter(args, 0, dockerOptions...))]
	host := option(given, "-H", "--host", "--context", "-c", "--url", "--connection")
	if host == "" {
		host = sh.Get("DOCKER_HOST") + sh.Get("DOCKER_CONTEXT") + sh.Get("CONTAINER_HOST")
	}
	isLocalContext := match.In(host, "default", "desktop-linux", "colima", "orbstack")
	if isLocal(host) || strings.HasPrefix(host, "unix:") || isLocalContext {
		return ""
	}
	return host
}

// managesOthers reports whether a command changes another machine or a service there through a tool or a request.
func managesOthers(sh *shell.Shell, name string, args, ops []string, in string) bool {
	switch {
	case match.In(name, "docker", "podman", "nerdctl", "docker-compose", "podman-compose"):
		isElsewhere := dockerHost(sh, args) != "" || (first(ops) == "cp" && namesProduction(sh, last(ops)))
		return isElsewhere && changesContainers(operands(args, dockerOptions...))
	case name == "systemctl":
		return option(args, "-H", "--host") != "" && hasChangingVerb(operands(args, "-H", "--host"))
	case match.In(name, "gh", "glab") && first(ops) == "api":
		if method := option(args, "-X", "--method"); method != "" {
			return method != "GET"
		}
		return has(args, "-f|-F|--field|--raw-field|--input") && !onlyQueries(strings.Join(args, " "))
	case match.In(name, "gh", "glab"):
		return len(ops) > 1 && !match.In(ops[0], hubLocal...) && !match.In(ops[1], hubReads...)
	case name == "ssh-copy-id":
		return true
	case match.In(name, "curl", "wget", "http", "https", "xh", "httpie"):
		req := parseRequest(name, args)
		address, _, _ := strings.Cut(req.url, "?")
		return req.hasChangingMethod() && !isLocal(req.url) && act.Parse(path.Base(address)).Verb != "read" &&
			!onlyQueries(strings.Join(args, " "))
	case name == "ssh":
		return mark.Has(in) // a script that the guard has not seen
	case name == "ansible-playbook":
		return !has(args, "--check|-C|--syntax-check|--list-hosts|--list-tasks|--list-tags")
	case reachOf()[name] < trialReach, targetsLocal(sh, args, ops),
		match.In(first(ops), "config", "configure", "auth", "login", "init", "context", "account"):
		return false
	case name == "gcloud" && first(ops) == "run": // a product, not a verb
		return hasChangingVerb(ops[1:])
		// The command that it runs is examined by itself.
	case match.In(first(ops), "exec", "run") && (slices.Contains(args, "--") || name == "heroku"):
		return false
	case match.Any(ops[:min(3, len(ops))], "cp", "copy", "sync", "mv"):
		return strings.Contains(last(ops), ":") // not a download
	}
	return hasChangingVerb(ops)
}

var (
	hubLocal = lexicon.List("hub-local")
	hubReads = lexicon.List("hub-reads")
)

// onlyQueries reports whether a request is a GraphQL query, which is sent like a change.
func onlyQueries(text string) bool {
	return strings.Contains(text, "graphql") && strings.Contains(text, "query") && !strings.Contains(text, "mutation")
}

// changesContainers reports whether a command of a container tool changes something. What exec runs is examined by
// itself.
func changesContainers(ops []string) bool {
	if first(ops) == "cp" {
		return strings.Contains(last(ops), ":")
	}
	if len(ops) > 1 && match.In(ops[0], dockerGroups...) {
		ops = ops[1:] // otherwise the second word is a name, which may look like a verb
	}
	return len(ops) > 0 && !match.In(ops[0], dockerReads...)
}

var (
	dockerGroups = lexicon.List("docker-groups")
	dockerReads  = lexicon.List("docker-reads")
	ftpWrites    = lexicon.List("ftp-writes")
)

// copiesTo reports whether a command copies files to another machine, or changes them there. Commands that the guard
// has not seen may do so.
func copiesTo(name string, args []string, in string) bool {
	if match.In(name, "sftp", "ftp", "lftp") {
		words := strings.Fields(strings.ReplaceAll(in+" "+option(args, "-e", "-c"), ";", " "))
		return match.Any(words, ftpWrites...) || mark.Has(in) || !match.In(option(args, "-b", "-f"), "", "-")
	}
	ops := operands(args, "-e", "--rsh", "--exclude", "--include", "--exclude-from")
	host, dir, ok := strings.Cut(last(ops), ":")
	if !match.In(name, "scp", "rsync") || len(ops) < 2 || has(args[:1], "-n") {
		return false
	}

	isRemote := ok && host != "" && !strings.Contains(host, "/")
	isTemporary := strings.HasPrefix(path.Clean(dir)+"/", "/tmp/")
	return isRemote && !isTemporary
}

var (
	redisWrites = lexicon.List("redis-writes")
	mongoWrites = lexicon.List("mongo-writes")
)

// writesData reports whether a database client changes data. The statements in a file that the guard has not seen may
// do so.
func writesData(name string, args []string, in string) bool {
	switch {
	case match.In(name, "redis-cli", "valkey-cli", "keydb-cli"):
		ops := operands(args, "-h", "-p", "-a", "-u", "-n", "--user", "--pass", "-s", "-r", "-i")
		return match.In(strings.ToLower(first(ops)), redisWrites...)
	case match.In(name, "mongosh", "mongo"):
		return match.Contains(strings.Join(args, " ")+in, mongoWrites...) || strings.HasSuffix(last(args), ".js") ||
			mark.Has(in)
	case match.In(name, "psql", "mysql", "mariadb", "cockroach", "clickhouse-client", "sqlcmd", "cqlsh", "usql",
		"pgcli", "mycli"):
		runsFile := !match.In(name, "mysql", "mariadb") && option(args, "-f", "--file", "-i") != ""
		return runsFile || mark.Has(in)
	case match.In(name, "mysqladmin", "mariadb-admin"):
		return !match.Any(args, "status", "extended-status", "ping", "processlist", "variables", "version")
	case name == "pg_restore":
		return option(args, "-d", "--dbname") != "" // otherwise it prints the statements
	}
	return match.In(name, "mongorestore", "mongoimport", "mysqlimport", "mariadb-import", "createdb", "createuser",
		"dropuser", "reindexdb", "vacuumdb", "clusterdb", "pgbench", "pgloader")
}
