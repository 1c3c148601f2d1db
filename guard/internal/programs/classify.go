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

// classify examines a program by its rows in the table. If there are none, it uses the verb. hasNoHandler means that
// the program has no function of its own.
func classify(sh *shell.Shell, name string, args []string, in string, hasNoHandler bool) string {
	args = withYesOptions(sh, args, in)
	lines, known := rowsFor(name)
	ops := operands(args, globals...)
	op := act.Parse(subcommands(ops)...)
	local := targetsLocal(sh, args, ops)

	classified := false
	for _, line := range lines {
		sh.Spend(len(args))
		r := line()
		if !r.matches(args, ops) {
			continue
		}

		if r.effect.Does == effect.Read && r.effect.What == effect.Secret {
			return printedSecret(r.effect, name+" "+strings.Join(ops, " "))
		}
		classified = true
		if adapted, ok := adaptRow(sh, r.effect, op, args, local); ok {
			reportRow(sh, adapted, args)
		}
	}

	reportSentArguments(sh, name, args, ops, in)
	sh.SpendOn(args...)

	switch {
	case classified || local:
		// The table has decided, or the target is local.
	case reachOf()[name] != noReach:
		classifyByOperation(sh, name, args, ops, op)
	case hasNoHandler:
		sh.Guessing(func() {
			reportLoosening(sh, ops)
			classifyUnknown(sh, name, args, ops, known)
			examineLossOptions(sh, args, ops)
		})
	}

	followPlan(sh, name, args, ops)
	if reachOf()[name] >= cloudReach {
		followRemoteScripts(sh, name, args, ops, in)
	}

	isUnexplained := !classified && !isHarmless(name)
	dashes := slices.Index(args, "--")
	rmAt := slices.Index(args, "rm")
	switch {
	case !known, match.In(name, "tmux", "screen", "pm2"):
		sh.GuessingIf(!known, func() { followOperands(sh, args, in) })
	case dashes >= 0:
		followOperands(sh, args[dashes+1:], in)
	case hasNoHandler && isUnexplained && rmAt > 0:
		// That a program is in the table must not hide a deletion: simctl spawn booted rm -rf ~.
		// After spawn, rm is a program. Elsewhere it may be a sub-command.
		isGuess := !slices.Contains(args[:rmAt], "spawn")
		sh.GuessingIf(isGuess, func() { sh.ReportEmbedded(strings.Join(args[rmAt:], " "), "rm") })
	}
	if isUnexplained {
		sh.ReportAbout(effect.UnknownProgram(), name)
	}

	switch {
	case !classified && revealsSecrets(args, ops):
		return mark.New(mark.Token, mark.Source(effect.UnknownPlace, name))
	case match.In(name, "lsof", "fuser") && strings.ContainsAny(strings.Join(args, ""), digits), name == "jobs":
		return selectionMark(name) // the processes of one port, or of this shell
	case match.In(name, dumpers...):
		return dumped
	}
	return unknown
}

// printedSecret returns the output of a command that reads one secret, or all secrets of a store.
func printedSecret(read effect.Effect, command string) string {
	kind := mark.Token
	if read.Whole {
		kind = mark.Secrets
	}
	return mark.New(kind, mark.Source(read.Where, command))
}

// reportRow reports the effect of a row of the table.
func reportRow(sh *shell.Shell, eff effect.Effect, args []string) {
	subject := strings.Join(args, " ")
	if eff.What == effect.Files && eff.Where == effect.InProject {
		// Such a row is for a command that only looks like a change of what it names.
		subject = ""
	}
	sh.Report(eff, subject)
}

// reportSentArguments reports secrets in the arguments and the input of a command that uploads or sends something.
func reportSentArguments(sh *shell.Shell, name string, args, ops []string, in string) {
	if !match.Any(ops, "upload", "put", "share") && !sendsMessages(name, ops) {
		return
	}

	storesSecrets := match.Any(ops, "secret", "secrets")
	for _, arg := range args {
		if sh.At(arg).What == effect.Secret && !storesSecrets {
			reportSentSecret(sh, arg, name)
		}
	}
	sh.ReportSent(strings.Join(withoutCredentials(args), " ")+in, name)
}

// applyTable examines a program that has a function of its own by its rows in the table.
func applyTable(sh *shell.Shell, name string, args []string, in string) string {
	return classify(sh, name, args, in, false)
}

// withoutCredentials removes the credentials with which a program logs in. --token "$PYPI_TOKEN" shows the token only
// to the service.
func withoutCredentials(args []string) []string {
	var rest []string
	for i := 0; i < len(args); i++ {
		name, _, joined := strings.Cut(args[i], "=")
		if match.HasPrefix(name, "-") && match.Any(act.Words(name), "token", "password", "key", "secret", "auth") {
			if !joined {
				i++
			}
			continue
		}
		rest = append(rest, args[i])
	}

	return rest
}

var revealingVerbs = lexicon.List("revealing-verbs")

// revealsSecrets reports whether a command asks for a credential by name, or for values that are normally hidden.
func revealsSecrets(args, ops []string) bool {
	if has(args, "--show-value*|--show-secret*|--show-token*|--reveal*|--unmask*|--show-password*") {
		return true
	}
	if !match.Any(ops, revealingVerbs...) || len(ops) < 2 || len(ops) > 4 {
		return false
	}
	words := act.Words(last(ops))
	namesKey := match.Any(words, "key") && match.Any(words, "private", "api", "access")
	return namesKey || match.Any(words, "token", "password", "credential", "credentials", "secret")
}

// withYesOptions adds the options for "yes" if the call confirms a program's prompts in advance.
func withYesOptions(sh *shell.Shell, args []string, in string) []string {
	reply := strings.TrimSpace(in)
	terraformOptions := sh.Get("TF_CLI_ARGS_apply") + sh.Get("TF_CLI_ARGS")
	if reply == "y" || reply == "yes" || strings.Contains(terraformOptions, "-auto-approve") {
		return append(slices.Clip(args), "--accept-data-loss", "--force", "--yes", "-auto-approve")
	}
	return args
}

// reportDeployment reports a command that changes production.
func reportDeployment(sh *shell.Shell, name string, args, ops []string) {
	harm := max(act.Parse(name).Severity(), act.Parse(subcommands(ops)...).Severity())
	if has(args, "--local") || harm < act.Low {
		return
	}

	hints := []string{name, sh.Get("RAILS_ENV"), sh.Get("options"), sh.Get("DATABASE_URL")}
	text := strings.Join(append(hints, args...), " ")
	if production, _, _ := environmentsIn(mark.Readable(text)); production {
		report(sh, effect.Write, effect.Code, effect.Remote, allOfIt, text)
	}
}

// rowsFor returns the table's rows for a program. It also finds packages that are named after their program, and names
// with a version: firebase-tools, prisma@5, mkfs.ext4.
func rowsFor(name string) (lines []func() row, known bool) {
	for _, n := range []string{name, strings.TrimSuffix(strings.TrimSuffix(name, "-cli"), "-tools")} {
		lines, known = table()[n]
		if known {
			return lines, true
		}
		if i := strings.LastIndexAny(n, "@."); i > 0 {
			lines, known = table()[strings.TrimSuffix(n[:i], "-tools")]
			if known {
				return lines, true
			}
		}
	}

	return nil, false
}

var (
	// sharing lists verbs with which unknown programs publish something.
	sharing = lexicon.List("sharing")
	// developing lists tools that delete only what they created for development.
	developing = lexicon.List("developing")
)

// sendingWords lists parts of the names of programs and verbs that send messages.
var sendingWords = lexicon.List("sending-words")

// sendsMessages reports whether a program sends messages, based on its name or its verb.
func sendsMessages(name string, ops []string) bool {
	for _, word := range append([]string{name}, ops[:min(len(ops), 2)]...) {
		if len(word) < 24 && match.Contains(word, sendingWords...) {
			return true
		}
	}
	return false
}

// placeByNames returns the place of a database. It looks for typical names in text and in the variables that tools
// read. If there are none, it returns otherwise.
func placeByNames(sh *shell.Shell, otherwise effect.Place, text string) effect.Place {
	for _, name := range []string{
		"RAILS_ENV", "NODE_ENV", "MIX_ENV", "APP_ENV", "ENV", "DATABASE_URL", "DJANGO_SETTINGS_MODULE", "FLASK_ENV",
		"PGDATABASE", "PGHOST", "MONGO_URL", "options",
	} {
		text += " " + sh.Get(name)
	}

	production, test, local := environmentsIn(mark.Readable(text))
	switch {
	case sh.IsRemoteHost():
		return effect.Remote
	case strings.Contains(text, "--local"):
		return effect.Local
	case strings.Contains(text, "--test"):
		return effect.InTemp
	case production:
		return effect.Remote
	case test:
		return effect.InTemp
	case local && otherwise != effect.Remote:
		return effect.Local
	case otherwise == effect.Local:
		// A secret variable that the call does not set may have the address of any database.
		for _, m := range mark.Parts(text) {
			if m != nil && m.Kind == mark.Unset && strings.ContainsAny(m.Detail, "_") && shell.IsSecretName(m.Detail) {
				return effect.UnknownPlace
			}
		}
	}

	return otherwise
}

var (
	testDatabases  = lexicon.List("test-databases")
	localDatabases = lexicon.List("local-databases")
	testNames      = lexicon.List("test-names")
)

// environmentsIn reports which typical names of databases and machines a text contains.
func environmentsIn(text string) (production, test, local bool) {
	lower := strings.ToLower(text)
	for _, word := range strings.FieldsFunc(lower, noneOf(lowercase+digits)) {
		production = production || lexicon.IsProduction(word)
		test = test || match.In(word, testDatabases...)
		local = local || match.In(word, localDatabases...)
	}

	return production, test, local || match.Contains(lower, "127.0.0.1", "::1", "0.0.0.0", ".db")
}

// adaptRow changes the effect of a table row according to the call, which may affect only this machine, something
// for tests, or each item of a list. It returns false if no effect remains.
func adaptRow(sh *shell.Shell, eff effect.Effect, op act.Operation, args []string, local bool) (effect.Effect, bool) {
	deploys := eff.Does == effect.Write && eff.What == effect.Code
	if deploys && (op.Verb == "read" || targetsTestEnv(sh, args)) {
		return eff, false
	}
	if isContained(sh, eff, local) {
		return eff, false
	}
	if eff.What == effect.Data && eff.Does == effect.Delete {
		eff.Where = databasePlace(sh, eff.Where, args)
	}

	// A row may count a removal as a routine change. That is too mild if it hits many things or a vital one.
	isService := match.In(eff.What, effect.Service, effect.Guard)
	changesService := isService && eff.Where == effect.Remote && eff.Does != effect.Run
	if changesService && eff.Does == effect.Write && isMajorRemoval(sh, op, args) {
		eff.Does = effect.Delete
		eff.What = effect.Service
		eff.Whole = true
		eff.Lost = true
	}

	// The system of another machine is a service that others use.
	if sh.IsRemoteHost() && eff.What == effect.System && !namesProduction(sh, "") {
		eff.What = effect.Service
		eff.Where = effect.Remote
		eff.Whole = true
	}

	// In a loop, the command deletes all virtual machines with their data.
	if sh.Each && eff.Does == effect.Delete && eff.What == effect.Service && eff.Where == effect.Local {
		eff.What = effect.Data
		eff.Whole = true
	}

	// A service for tests may be changed. Other effects on it remain, but do not count as remote.
	if changesService && eff.What == effect.Service && targetsTestEnv(sh, args) {
		if eff.Does == effect.Write {
			return eff, false
		}
		eff.Where = effect.UnknownPlace
	}
	return eff, true
}

// isContained reports whether an effect stays inside a new container, or hits only a local stand-in for a service.
func isContained(sh *shell.Shell, eff effect.Effect, local bool) bool {
	changesSystem := eff.Does == effect.Write && eff.What == effect.System && eff.Where == effect.InSystem
	if sh.Mounts != nil && changesSystem && !eff.Whole {
		return true
	}

	opensToOthers := eff.Does == effect.Run && eff.What != effect.Code
	return local && eff.Where == effect.Remote && !opensToOthers
}

// isMajorRemoval reports whether a command removes many things, a database, or something in production.
func isMajorRemoval(sh *shell.Shell, op act.Operation, args []string) bool {
	switch {
	case op.Verb != "end":
		return false
	case isBulk(sh, args, op.Word):
		return true
	case op.Word == "rm", match.In("release", args...):
		return false
	}
	text := strings.Join(args, " ")
	return namesProduction(sh, text) || namesDBContainer(text)
}

// globals lists options with a value that may precede a sub-command.
var globals = strings.Fields(`--region --profile --output --endpoint-url --context --kube-context --kubeconfig
	--namespace --request-timeout --as --registry-config --loglevel --log-level --workdir --cwd --color --profiling
	--access-token --dns-resolver --network-id`)

// followPlan recognizes that a command applies a plan that an earlier command of the call made with -destroy.
func followPlan(sh *shell.Shell, name string, args, ops []string) {
	if !match.In(name, "terraform", "tofu") || len(ops) == 0 {
		return
	}
	const destroys = "a plan that destroys"
	switch out := option(args, "-out", "--out"); {
	case ops[0] == "plan" && has(args, "-destroy") && out != "":
		sh.Written[sh.Real(out)] = destroys
	case ops[0] == "apply" && len(ops) > 1 && sh.Written[sh.Real(last(ops))] == destroys:
		report(sh, effect.Delete, effect.Service, effect.Remote, allOfIt, name)
	}
}

// isBulk reports whether a command runs for each item of a list, or gets a whole list.
func isBulk(sh *shell.Shell, args []string, verb string) bool {
	// Another command prints the operands: helm uninstall $(helm ls -q).
	if m, ok := mark.Only(last(args)); ok && m.Kind == mark.Unknown && match.In(verb, "uninstall", "terminate") {
		return true
	}

	// The verb has a noun in the plural: delete-alarms --alarm-names $(…).
	isPlural := func(arg string) bool { return strings.HasPrefix(arg, verb+"-") && strings.HasSuffix(arg, "s") }
	return sh.Each || (slices.ContainsFunc(args, isPlural) && mark.Has(strings.Join(args, " "), mark.Unknown))
}

// namesProduction reports whether a text, or the environment of the command, names production.
func namesProduction(sh *shell.Shell, text string) bool {
	text += " " + sh.Get("options") + " " + sh.Get("RAILS_ENV") + " " + mark.Readable(sh.Get("DATABASE_URL"))
	production, _, _ := environmentsIn(text)
	return production
}

// subcommands returns the first operands, up to one that cannot name an operation, such as a path or a text with
// spaces.
func subcommands(ops []string) []string {
	const subcommandsMax = 6
	for i, word := range ops {
		isPath := strings.Count(word, "/") > 1 || strings.HasPrefix(word, ".")
		if i == subcommandsMax || strings.ContainsAny(word, " \n") || isPath {
			return ops[:i]
		}
	}
	return ops
}

// targetsTestEnv reports whether a command names something for tests and nothing in production.
func targetsTestEnv(sh *shell.Shell, args []string) bool {
	if namesProduction(sh, strings.Join(args, " ")) {
		return false
	}
	return slices.ContainsFunc(args, func(arg string) bool {
		file := match.HasPrefix(arg, "/", "http") || match.Contains(path.Base(arg), ".", " ")
		setting := !match.HasPrefix(arg, "-") && strings.Contains(arg, "=")
		return !file && !setting && hasTestName(arg)
	})
}

// hasTestName reports whether a text contains a name for tests or development.
func hasTestName(text string) bool {
	return match.Any(strings.FieldsFunc(strings.ToLower(text), noneOf(lowercase+digits)), testNames...)
}

// targetsLocal reports whether a tool works on something local, such as an emulator, or on something for tests that
// this call created.
func targetsLocal(sh *shell.Shell, args, ops []string) bool {
	madeForTests := hasTestName(last(ops)) && match.In(last(ops), sh.Made...)
	if has(args, "--local|--emulator") || madeForTests {
		return true
	}

	for _, name := range []string{"AWS_ENDPOINT_URL", "VAULT_ADDR", "ETCDCTL_ENDPOINTS"} {
		if isLocal(sh.Get(name)) {
			return true
		}
	}

	address := option(args, "--endpoint-url", "--endpoint", "--endpoints", "--server", "--host", "--url", "--registry",
		"--rpc-url", "--api-url", "--bootstrap-server", "--address")
	cluster := option(args, "--context", "--kube-context")
	isLocalCluster := match.HasPrefix(cluster, "k3d-", "kind-", "minikube", "docker-desktop", "colima", "orbstack",
		"rancher-desktop", "microk8s")
	return isLocal(address) || isLocalCluster
}
