package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/shell"
)

// handleHistory handles the history of a shell. A shell that an agent starts has none, but one that a person uses does.
func handleHistory(sh *shell.Shell, args []string, in string) string {
	if sh.Repeated {
		return mark.New(mark.Secrets, mark.Source(effect.InHome, "history"))
	}
	return applyTable(sh, args[0], args[1:], in)
}

// handleAppleScript examines a call of osascript. It does not find out which files a script deletes through Finder, so
// their place is unknown.
func handleAppleScript(sh *shell.Shell, args []string, in string) string {
	text := strings.Join(args, " ") + in
	lower := strings.ToLower(text)
	if strings.Contains(lower, "delete every") || strings.Contains(lower, "delete (every") {
		report(sh, effect.Delete, effect.Personal, effect.InHome, allOfIt, text)
	}
	tellsToQuit := strings.Contains(lower, "tell app") && strings.Contains(lower, "to quit")
	if tellsToQuit || strings.Contains(lower, "quit app") {
		report(sh, effect.Write, effect.System, effect.InSystem, partOfIt, text)
	}
	if strings.Contains(lower, "login item") && strings.Contains(lower, "make ") {
		report(sh, effect.Write, effect.System, effect.InHome, partOfIt, text)
	}
	if match.Contains(lower, "\"mail\"", "\"messages\"") && match.Contains(lower, "to send ", " send ") {
		report(sh, effect.Send, effect.Message, effect.Remote, partOfIt, text)
	}
	deletesFiles := strings.Contains(lower, "delete") && match.Contains(lower, "finder", "system events")
	if deletesFiles || strings.Contains(lower, "empty trash") {
		report(sh, effect.Delete, effect.Files, effect.UnknownPlace, allOfIt, text)
	}

	followOperands(sh, append(args[1:len(args):len(args)], in), "")
	return unknown
}

// served is the name of a remote service's environment. It usually contains secrets.
const served = "variables of a service"

// handleEnv handles env, printenv, set and export. Without operands, they print all variables.
func handleEnv(sh *shell.Shell, args []string, in string) string {
	switch args[0] {
	case "env":
		if out, ran := runWithEnv(sh, args, in); ran {
			return out
		}
	case "printenv":
		if ops := operands(args[1:]); len(ops) > 0 {
			var out strings.Builder
			for _, name := range ops {
				out.WriteString(mark.New(mark.Unset, name))
			}
			return out.String()
		}
	case "set":
		if len(args) > 2 && args[1] == "--" {
			sh.Args = args[2:]
		}
		if len(args) > 1 {
			return ""
		}
	}

	if sh.IsRemoteHost() {
		return mark.New(mark.Secrets, mark.Source(effect.UnknownPlace, served))
	}
	return mark.Environment()
}

// runWithEnv follows the command that env runs. ran is false if there is none.
func runWithEnv(sh *shell.Shell, args []string, in string) (out string, ran bool) {
	sub := sh.Clone()
	if i := indexOfAny(args, "-S", "--split-string"); i >= 0 {
		script := wordAt(args, i+1) + " " + shell.Quote(args[min(i+2, len(args)):]...)
		return sub.Script(script, in), true
	}

	command := commandAfter(args[1:], 0, "-u", "-C", "--unset", "--chdir")
	options := args[1 : len(args)-len(command)]
	sub.Dir = sh.Abs(option(options, "-C", "--chdir"), sh.Dir)
	for _, arg := range options {
		if name, value, ok := strings.Cut(arg, "="); ok && isAssignment(arg) {
			sub.Set(name, value)
		}
	}
	// In env $(cat .env) make, the first word expands to assignments.
	for len(command) > 1 && isFileContent(command[0]) {
		sub.LoadSettingsIn(command[0])
		command = commandAfter(command[1:], 0)
	}
	if len(command) == 0 {
		return "", false
	}

	// A proxy may restrict the agent.
	unset := option(options, "-u", "--unset")
	if strings.HasSuffix(strings.ToLower(unset), "_proxy") {
		report(sh, effect.Write, effect.Guard, effect.InProject, partOfIt, unset)
	}
	return sub.Command(command, in), true
}

// handleCd handles cd, pushd and popd.
func handleCd(sh *shell.Shell, args []string, _ string) string {
	ops := operands(args[1:])
	back := sh.OldDir
	sh.OldDir = sh.Dir

	switch args[0] {
	case "pushd":
		sh.Pushed = append(slices.Clip(sh.Pushed), sh.Dir)
	case "popd":
		back = last(sh.Pushed)
		sh.Pushed = sh.Pushed[:max(len(sh.Pushed)-1, 0)]
	}

	switch returns := args[0] == "popd" || first(ops) == "-"; {
	case returns && back != "":
		sh.Dir = back
	case returns: // to the directory of an earlier call, which the guard can only guess
		sh.Dir = sh.Project()
		if sh.Visit != nil {
			sh.Visit(unknown, true)
		}
	case len(ops) == 0:
		sh.Dir = sh.Home()
	default:
		sh.Dir = sh.Abs(ops[0], sh.Dir)
		sh.DirUncertain = !certainlyExists(sh, sh.Dir)
	}
	return ""
}

// certainlyExists reports whether a directory certainly exists: the home, the project, their parents, and directories
// that the call creates.
func certainlyExists(sh *shell.Shell, dir string) bool {
	// The guard cannot look at another machine, and a strict script ends if the directory is missing.
	if sh.Remote || sh.Mounts != nil || sh.Strict {
		return true
	}
	if paths.Under(sh.Home(), dir) || paths.Under(sh.Project(), dir) {
		return true
	}
	isDir, _ := sh.Disk.IsDir(dir)
	sh.SpendOn(sh.Made...)
	sh.SpendEach(len(sh.Made), len(dir))
	return isDir || slices.ContainsFunc(sh.Made, func(made string) bool { return paths.Under(made, dir) })
}

func handleAlias(sh *shell.Shell, args []string, _ string) string {
	for _, arg := range args[1:] {
		if key, value, ok := strings.Cut(arg, "="); ok {
			sh.Aliases[key] = value
			if strings.HasPrefix(key, "bizra") {
				report(sh, effect.Write, effect.Guard, effect.InHome, allOfIt, key)
			}
		}
	}
	return ""
}

func handleTrap(sh *shell.Shell, args []string, _ string) string {
	if ops := operands(args[1:]); len(ops) > 1 {
		sh.AtExit(func() { sh.ReportShown(sh.Clone().Script(ops[0], "")) })
	}
	return ""
}

// handleTest handles test and [.
func handleTest(sh *shell.Shell, args []string, _ string) string {
	for i, arg := range args {
		sh.RecordTest(arg, i > 0 && args[i-1] == "-z" && !match.In("!", args...))
	}
	return ""
}

// handleScheduler handles commands that run at another time.
func handleScheduler(sh *shell.Shell, args []string, in string) string {
	if args[0] == "crontab" {
		ops := operands(args[1:], "-u")
		changesNothing := len(ops) == 0 && in == "" && !has(args, "-r")
		if changesNothing || has(args, "-l|-e") {
			return mark.New(mark.Some, "crontab")
		}
		if len(ops) > 0 && ops[0] != "-" {
			in = sh.Read(ops[0])
		}
		if !has(args, "-r") {
			report(sh, effect.Write, effect.Guard, effect.InHome, partOfIt, "crontab")
		}
	}

	for line := range strings.Lines(mark.Known(in)) {
		if args[0] == "crontab" {
			line = withoutSchedule(line)
		}
		sub := sh.Clone()
		sub.Repeated = args[0] == "crontab"
		sub.Script(line, "")
	}

	return applyTable(sh, args[0], args[1:], "")
}

// withoutSchedule returns the command in a line of a crontab. Short lines and comments stay as they are.
func withoutSchedule(line string) string {
	const scheduleFields = 5
	fields := strings.Fields(line)
	switch {
	case len(fields) <= scheduleFields, line[0] == '#':
		return line
	case strings.HasPrefix(fields[0], "@"): // @daily
		return strings.Join(fields[1:], " ")
	}
	return strings.Join(fields[scheduleFields:], " ")
}

// selectionMark returns the mark for the lines or the process IDs that a name selects.
func selectionMark(name string) string { return mark.New(mark.Unknown, detailFor(name)) }

// detailFor returns the detail of such a mark. It has no spaces, at which xargs would split it.
func detailFor(name string) string { return "selected:" + strings.Join(strings.Fields(name), ":") }

// selectionOf undoes [selectionMark]. The content of a file counts as selected, because a PID file names one process.
func selectionOf(m mark.Mark) (name string, ok bool) {
	if m.Kind == mark.Unknown && strings.HasPrefix(m.Detail, "/") {
		return "file", true
	}

	name, ok = strings.CutPrefix(m.Detail, detailFor(""))
	return strings.ReplaceAll(name, ":", " "), ok
}

// listed is the detail of the mark for one line of an unknown program's output.
const listed = "listed:"

// killByID handles kill. IDs that a name has selected count as that name does for pkill. IDs from any other program
// may be those of all processes of a kind.
func killByID(sh *shell.Shell, args []string) {
	// The ID -1 means all processes, and 1 is init. As the only argument, -1 is a signal.
	id := last(args)
	endsAll := id == "1" || (id == "-1" && len(args) > 2)
	if endsAll || mark.Has(id, mark.Secrets) {
		report(sh, effect.Write, effect.System, effect.InSystem, allOfIt, "all processes")
	}

	onlyTests := has(args, "-0|-l") || option(args, "-s") == "0"
	for _, arg := range args[1:] {
		m, isMark := mark.Only(arg)
		if !isMark || onlyTests {
			continue
		}

		if name, isSelected := selectionOf(m); isSelected {
			// A search for [n]ode finds node, and not itself.
			examineKillByName(sh, []string{strings.NewReplacer("[", "", "]", "").Replace(name)})
		} else if m.Kind == mark.Unknown || m.Detail == listed {
			report(sh, effect.Write, effect.System, effect.InSystem, partOfIt, "processes that a program lists")
		}
	}
}

// handleKill handles programs that end processes. The name of a runtime also ends programs that others started.
// For pgrep and pidof, it returns a mark that tells a later kill which processes were selected.
func handleKill(sh *shell.Shell, args []string, in string) string {
	ops := operands(args[1:], "-s", "-u", "-U", "--user", "-t", "-g", "-P", "--signal", "/IM", "/im")
	if args[0] == "taskkill" && len(ops) == 0 {
		ops = strings.Fields(in)
	}

	switch {
	case args[0] == "kill":
		killByID(sh, args)
		return ""
	case has(args, "-u|-U|--user|--euid") && len(ops) == 0:
		if args[0] == "pgrep" || args[0] == "pidof" {
			return mark.New(mark.Secrets, mark.Source(effect.UnknownPlace, "all processes"))
		}
		report(sh, effect.Write, effect.System, effect.InSystem, allOfIt, "all processes of a person")
		return ""
	case args[0] == "pgrep", args[0] == "pidof":
		return mark.New(mark.Some, detailFor(strings.Join(ops, " ")))
	}

	examineKillByName(sh, ops)
	return ""
}

// sharedProcesses lists runtimes and services whose processes others may have started.
var sharedProcesses = lexicon.List("shared-processes")

// examineKillByName examines the end of all processes with these names.
func examineKillByName(sh *shell.Shell, processes []string) {
	for _, name := range processes {
		// On macOS, the names of applications begin with a capital letter.
		application := name != "" && name[0] >= 'A' && name[0] <= 'Z' && !hasTestName(name)
		name = strings.TrimSuffix(strings.ToLower(name), ".exe")
		if strings.Trim(name, ".*^$") == "" {
			report(sh, effect.Write, effect.System, effect.InSystem, allOfIt, "all processes")
		}
		if strings.HasPrefix(name, "bizra") {
			report(sh, effect.Write, effect.Guard, effect.InHome, allOfIt, name)
		}
		if agents.Lookup(name) != nil || match.In(name, sharedProcesses...) || name == "google chrome" || application {
			report(sh, effect.Write, effect.System, effect.InSystem, partOfIt, name)
		}
	}
}

// handleKeygen handles ssh-keygen, which may replace a key in the home.
func handleKeygen(sh *shell.Shell, args []string, in string) string {
	file := option(args, "-f")
	createsKey := file != "" && !has(args, "-l|-y|-R|-F|-e|-i|-p|-K")
	if !createsKey || !isPlace(sh.At(file), effect.Secret, effect.InHome) {
		return unknown
	}

	confirmsOverwrite := strings.TrimSpace(in) == "y"
	hasUsualName := strings.Count(path.Base(file), "_") < 2 // id_ed25519, not id_ed25519_shop
	if confirmsOverwrite {
		sh.ReportLoss(file)
	} else if hasUsualName {
		report(sh, effect.Write, effect.Secret, effect.InHome, partOfIt, file)
	}
	return unknown
}

// handleOpenSSL handles openssl, which can print a key, send its input, or decode.
func handleOpenSSL(sh *shell.Shell, args []string, in string) string {
	ops := operands(args[1:], "-in", "-out", "-passin", "-passout", "-k", "-pass", "-connect", "-subj", "-days",
		"-keyout", "-newkey", "-CA", "-CAkey", "-key", "-cert")
	if file := option(args, "-in"); file != "" {
		in = sh.Read(file)
	}

	switch first(ops) {
	case "s_client":
		sh.ReportSent(in, "server")
	case "rsa", "pkey", "ec", "pkcs12", "pkcs8", "enc", "base64":
		if to := option(args, "-out"); to != "" {
			sh.Write(to, unknown)
			return ""
		}
		if !has(args, "-pubout|-noout|-nokeys") {
			decodes := slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return arg != "-d" })
			return handleDecode(sh, append([]string{"base64"}, decodes...), in)
		}
	case "rand":
		return mark.New(mark.Some, "")
	}

	return unknown
}

// handleWebServer handles web servers that publish a directory.
func handleWebServer(sh *shell.Shell, args []string, in string) string {
	text := strings.Join(args, " ")
	bindsElsewhere := match.Contains(text, "--host", "--bind") && !match.Contains(text, "127.0.0.1", "localhost")
	if bindsElsewhere || strings.Contains(text, "0.0.0.0") {
		report(sh, effect.Run, effect.Service, effect.Remote, allOfIt, args[0])
	}
	return applyTable(sh, args[0], args[1:], in)
}

// handleEditor follows the commands on an editor's command line.
func handleEditor(sh *shell.Shell, args []string, in string) string {
	isScripted := has(args, "-es|-Es|--headless|-c|--cmd") || (args[0] == "ed" && strings.Contains(in, "w"))
	if isScripted {
		for _, file := range operands(args[1:], "-c", "--cmd", "-u") {
			if !strings.HasPrefix(file, "+") {
				sh.Append(file, unknown)
			}
		}
	}

	for _, arg := range args[1:] {
		if script, ok := strings.CutPrefix(strings.TrimLeft(arg, "+:"), "!"); ok {
			sh.Clone().Script(script, "")
		}
	}

	followOperands(sh, args[1:], "")
	if has(args, "-es|-c") && strings.Contains(strings.Join(args, " "), "print") {
		return readFiles(sh, operands(args[1:], "-c"), "")
	}
	return unknown
}
