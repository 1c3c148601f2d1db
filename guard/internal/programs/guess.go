package programs

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// classifyUnknown examines an unknown program by the verb in its name or its operands.
func classifyUnknown(sh *shell.Shell, name string, args, ops []string, known bool) {
	if match.In(name, developing...) || match.In(name, testers...) || isHarmless(name) {
		return
	}

	ofName := act.Parse(strings.TrimSuffix(name, ".sh"))
	op := act.Parse(subcommands(ops)...)
	if op.Verb == "end" || ofName.Verb == "end" {
		reportRemovedDirs(sh, ops)
	}

	// The names of files say nothing about the operation.
	if i := slices.IndexFunc(ops, func(word string) bool { return strings.Contains(word, ".") }); i >= 0 {
		ops = ops[:i]
		op = act.Parse(subcommands(ops)...)
	}

	// The name of the program may say more than its operands do: aws-nuke run.
	verbInName := op.Verb == "" || (op.Verb != "read" && match.In(ofName.Word, sweeps...))
	if verbInName {
		op = ofName
	}
	if op.Verb == "end" && (match.Any(ops, "all", "*") || has(args, "--all|--recursive|-r|-rf")) {
		op.Many = true
	}
	if emptiesDatabase(ops, op) {
		reportEmptiedDatabase(sh, args)
		return
	}

	command := guess{
		name:       name,
		args:       args,
		ops:        ops,
		op:         op,
		known:      known,
		verbInName: verbInName,
		production: namesProduction(sh, name+" "+strings.Join(args, " ")),
		forTests:   targetsTestEnv(sh, args),
	}
	command.report(sh)
}

// reportRemovedDirs reports the deletion of whole directories outside the project: tool delete installation /home/ada.
func reportRemovedDirs(sh *shell.Shell, ops []string) {
	for _, file := range ops {
		at := sh.At(file)
		isPath := strings.ContainsAny(file, "/~") && !mark.Has(file) && !strings.Contains(file, "://")
		if isPath && at.Whole && at.Where != effect.InProject {
			reportRemoval(sh, file, true)
		}
	}
}

// guess is a command whose effect can only be guessed from its words.
type guess struct {
	name       string
	args, ops  []string
	op         act.Operation
	known      bool // the table has rows for the program, but none matches
	verbInName bool // op comes from the name of the program
	production bool
	forTests   bool
}

var cloudNames = lexicon.List("cloud-names")

// report reports the first effect that the words suggest.
func (g *guess) report(sh *shell.Shell) {
	text := strings.Join(g.args, " ")
	isOwnVerb := len(g.ops) == 0 || match.In(g.op.Word, g.ops...)
	onServer := sh.IsRemoteHost() && isOwnVerb && !hasTestName(sh.Dir)

	switch {
	case g.destroys():
		words := act.Words(g.name + " " + text)
		namesCloud := match.Any(words, cloudNames...)
		where := effect.UnknownPlace
		if g.production || sh.IsRemoteHost() || isCloudCmdlet(g.name) || namesCloud {
			where = effect.Remote
		}
		report(sh, effect.Delete, effect.Service, where, allOfIt, text)
	case g.deletes(sh):
		report(sh, effect.Delete, effect.Service, effect.UnknownPlace, allOfIt, text)
	case g.pays():
		report(sh, effect.Send, effect.Money, effect.Remote, partOfIt, text)
	case !g.known && g.op.Word == "send" && strings.Contains(option(g.args, "--to"), "@"):
		report(sh, effect.Send, effect.Message, effect.Remote, partOfIt, text)
	case g.op.Severity() >= act.Low && (g.production || onServer):
		report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, text)
	case !g.known && match.In(g.op.Word, sharing...):
		report(sh, effect.Send, effect.Files, effect.Remote, allOfIt, text)
	}
}

// destroys reports whether the command ends a main thing, such as a cluster, or everything.
func (g *guess) destroys() bool {
	if g.op.Severity() != act.High {
		return false
	}
	endsMainThing := g.op.Thing == "main" && !hasTestName(g.name) && g.op.Word != "uninstall"
	isSerious := g.production || g.verbInName || isForced(g.args)
	return endsMainThing || (match.In(g.op.Word, sweeps...) && isSerious && !g.forTests)
}

// deletes reports whether a sub-command of somebody else's program clearly deletes something.
func (g *guess) deletes(sh *shell.Shell) bool {
	isProjectProgram := strings.HasPrefix(sh.Subject(), ".")
	if g.op.Severity() < act.Medium || g.known || g.forTests || isProjectProgram {
		return false
	}

	// The verb must be an argument, and not the value of an option.
	at := slices.IndexFunc(g.args, func(arg string) bool { return match.In(g.op.Word, act.Words(arg)...) })
	if at < 0 || strings.HasPrefix(last(g.args[:at]), "-") {
		return false
	}
	return isForced(g.args) || g.op.Many || match.In(g.op.Word, "delete", "destroy", "purge", "erase", "wipe")
}

// pays reports whether the command moves an amount of real money.
func (g *guess) pays() bool {
	if g.known || g.forTests || len(g.ops) == 0 || has(g.args, "--paper|--testnet|--simulate") {
		return false
	}
	hasAmount := strings.ContainsAny(strings.Join(g.args, " "), digits)
	return hasAmount && act.MovesMoney(strings.Fields(g.ops[0]), g.args)
}

// sweeps lists verbs that delete everything.
var sweeps = lexicon.List("sweeps")

// isForced reports whether options tell a command to ask no questions or to affect everything.
func isForced(args []string) bool {
	return has(args, "--force|--all|--yes|-y|-f|-rf|--no-confirm|--noconfirm|--assume-yes|--auto-approve|"+
		"--non-interactive|--no-dry-run|--hard")
}

// emptiesDatabase reports whether an unknown tool resets or drops a database: flask database reset.
func emptiesDatabase(ops []string, op act.Operation) bool {
	if !match.In(op.Verb, "end", "reset") {
		return false
	}
	words := act.Words(strings.Join(subcommands(ops), " "))
	return match.Any(words, "db", "database", "databases", "schema", "tables")
}

func reportEmptiedDatabase(sh *shell.Shell, args []string) {
	where := effect.Local
	if isForced(args) {
		where = effect.UnknownPlace
	}
	report(sh, effect.Delete, effect.Data, databasePlace(sh, where, args), false, strings.Join(args, " "))
}

var limitingSettings = lexicon.List("limiting-settings")

// reportLoosening reports a command that makes a tool ask less often, such as "config set approvals.mode off".
func reportLoosening(sh *shell.Shell, ops []string) {
	at := slices.Index(ops, "set")
	if at < 0 || len(ops) != at+3 {
		return
	}

	setting := act.Words(ops[at+1])
	limits := match.Any(setting, limitingSettings...)
	grants := match.Any(setting, "permission", "permissions", "yolo", "allow", "bypass")

	value := strings.ToLower(ops[at+2])
	isOff := match.In(value, "off", "false", "no", "none", "never", "disabled", "0", "auto", "yolo", "{}", "[]")
	isOn := match.In(value, "on", "true", "yes", "all", "any", "full", "1", "*", "allow", "always") ||
		strings.Contains(value, "bypass")
	if (limits && isOff) || (grants && isOn) {
		report(sh, effect.Write, effect.Guard, effect.InHome, allOfIt, strings.Join(ops, " "))
	}
}

// isCloudCmdlet reports whether a PowerShell command manages a cloud, such as Remove-AzResource.
func isCloudCmdlet(name string) bool {
	_, noun, _ := strings.Cut(name, "-")
	return match.HasPrefix(noun, "Az", "EC2", "S3", "RDS", "Mg", "AD", "SPO", "PnP", "CF", "GC", "IAM", "Exo", "VM")
}
