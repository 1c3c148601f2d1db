package programs

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// handleScriptWrapper follows the command of watch, parallel, flock -c and similar tools.
func handleScriptWrapper(sh *shell.Shell, args []string, in string) string {
	skip := 0
	if args[0] == "flock" {
		skip = 1
	}

	text := option(args, "-c", "--command", "--exec", "-x")
	rest := commandAfter(args[1:], skip, "-n", "--interval", "-j", "-w", "-E", "-c", "--command", "--exec", "-x", "-e",
		"--ext")
	if i := slices.Index(rest, ":::"); i >= 0 { // parallel rm -rf ::: a b
		return sh.Clone().Script(shell.Quote(append(rest[:i:i], rest[i+1:]...)...), in)
	}

	sub := sh.Clone()
	sub.Repeated = sub.Repeated || args[0] == "watch"
	return sub.Script(cmp.Or(text, strings.Join(rest, " ")), in)
}

// handleSu handles su.
func handleSu(sh *shell.Shell, args []string, in string) string {
	if script := option(args, "-c", "--command"); script != "" {
		return sh.Clone().Script(script, in)
	}
	report(sh, effect.Write, effect.System, effect.InSystem, partOfIt, args[0]) // later input runs as another user
	return unknown
}

// Wrappers run the command in their arguments. Each line lists programs, the number of operands before the command, and
// the options that have a value. Names with _ are a program and its sub-command.
const wrapperList = `
sudo 0 -u -g -h -p -C -T -r -t -D --user --group --chdir
doas 0 -u -C
gsudo 0 -u
pkexec 0 -u --user
runas|nohup|command|builtin|numactl|setsid|unshare|systemd-inhibit|busybox|toybox|valgrind|unbuffer|chronic 0
noglob|nocorrect|catchsegv|bunx|pnpx|shx|cross-env|cross-env-shell|npm_x|pnpm_exec|pnpm_dlx|yarn_exec|yarn_dlx 0
bun_x|bundle_exec|poetry_run|pipenv_run|hatch_run|rye_run|pdm_run|pixi_run|mise_exec|mise_x|asdf_exec|volta_run 0
teller_run|start|winpty|sail|symfony|java_-jar|proxychains4|firejail|bwrap|torsocks|torify 0
sshpass 0 -p -f -d -P
time 0 -f -o
exec 0 -a
timeout 1 -s -k --signal --kill-after
gtimeout 1 -s -k
nice 0 -n
ionice 0 -c -n -p
chrt|chroot|direnv_exec|chamber_exec 1
taskset 1 -c
stdbuf 0 -i -o -e
nsenter 0 -t
systemd-run 0 -p --unit --slice --uid
caffeinate 0 -t -w
strace 0 -e -o -p -s
ltrace 0 -e -o
hyperfine 0 -w -r -n
uvx 0 --from --with -p --python
xcrun 0 --sdk --toolchain
npx 0 -p --package --loglevel --prefix --registry --cache
pipx_run 0 --spec
dotenv|dotenv-cli 0 -e -v -c -f
dotenvx_run 0 -f
env-cmd 0 -f -e
npm_exec 0 -p --package
uv_run 0 --with -p --python --env-file --project --directory
conda_run|mamba_run|micromamba_run 0 -n -p --name --prefix
fnm_exec 0 --using
nix_develop|nix_shell 0
nix-shell 0 -p --run
op_run 0 --env-file
doppler_run 0 -p -c --project --config
infisical_run 0 --env --path
aws-vault_exec 1 -d
railway_run 0 -s -e --service --environment
Start-Process 0 -FilePath
wsl 0 -d -u
ddev_exec 0 -s
`

// wrappers returns the lines of wrapperList by program.
var wrappers = sync.OnceValue(func() map[string]string {
	all := make(map[string]string, 150)
	for line := range strings.Lines(strings.TrimSpace(wrapperList)) {
		names, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		for program := range strings.SplitSeq(names, "|") {
			all[program] = rest
		}
	}
	return all
})

// unwrap returns a function that follows the command in a wrapper's arguments.
func unwrap(sh *shell.Shell, name string, args []string) (func(in string) string, bool) {
	if wrapsNothing(name, args) {
		return nil, false
	}

	spec, ok := wrappers()[name]
	if !ok && len(args) > 0 {
		spec, ok = wrappers()[name+"_"+args[0]]
		args = args[1:]
	}
	if !ok {
		return nil, false
	}

	skip := int(spec[0] - '0')
	valued := strings.Fields(spec[1:])
	inner := commandAfter(args, skip, valued...)
	options := args[:len(args)-len(inner)]
	sub := wrappedShell(sh, name, options)

	// The install scripts of the packages would run as root.
	if match.In(name, "sudo", "doas") && installsPackages(inner) {
		report(sh, effect.Write, effect.System, effect.InSystem, partOfIt, strings.Join(inner, " "))
	}

	script := option(args, "-c", "--call")
	if name == "nix-shell" {
		script = option(args, "--run")
	}
	if script != "" && match.In(name, "npx", "nix-shell") {
		return func(in string) string { return sub.Script(script, in) }, true
	}

	return func(in string) string {
		if len(inner) == 0 {
			return ""
		}

		// The first word may be the value of an option that wrapperList lacks. Then the command follows it.
		out := ""
		if isAfterOption(args, len(options)) && !isKnownProgram(sub, inner[0]) {
			out = followCommandIn(sub, inner[1:], 0, in)
		}
		return out + sub.Command(inner, in)
	}, true
}

// wrapsNothing reports whether a wrapper is used in a way that runs no command.
func wrapsNothing(name string, args []string) bool {
	switch name {
	case "command":
		return has(args, "-v|-V")
	case "exec":
		return len(args) == 0
	case "wsl":
		return has(args, "--unregister|--shutdown|--list|-l|--install|--export")
	}
	return false
}

// wrappedShell returns a shell with the directory and the environment that a wrapper's options choose.
func wrappedShell(sh *shell.Shell, name string, options []string) *shell.Shell {
	sub := sh.Clone()
	if dir := option(options, "-D", "--chdir", "--directory"); dir != "" && name != "java" {
		sub.Dir = sh.Abs(dir, sh.Dir)
	}

	for _, file := range settingsFilesIn(options, strings.Contains(name, "env")) {
		sub.LoadSettings(file)
	}

	for _, arg := range options {
		if variable, value, ok := strings.Cut(arg, "="); ok && isAssignment(arg) { // sudo VAR=value
			sub.Set(variable, value)
		} else if strings.HasPrefix(arg, ".env") { // dotenv -e .env.production
			sub.Set("options", arg)
		}
	}

	text := strings.Join(options, " ")
	if text != "" && namesProduction(sub, text) { // railway run -e production
		sub.Set("options", text)
	}
	return sub
}

func installsPackages(command []string) bool {
	isManager := match.In(first(command), "npm", "pnpm", "yarn", "pip", "pip3", "gem", "cpan")
	return isManager && match.In(first(operands(command[1:])), "install", "i", "add")
}

// isAfterOption reports whether an argument may be the value of an option.
func isAfterOption(args []string, i int) bool {
	previous := last(args[:i])
	return strings.HasPrefix(previous, "-") && !strings.Contains(previous, "=") &&
		!match.In(previous, "--", "-y", "--yes")
}

// isKnownProgram reports whether a word names a program with known effects. Names such as format are more often
// sub-commands.
func isKnownProgram(sh *shell.Shell, word string) bool {
	name := identify(sh, word)
	if match.In(name, commandNames...) {
		return true
	}

	isKnown := hasRules(name) || match.In(name, "bundle", "uv", "poetry")
	if !isKnown || isHarmless(name) || name == "." {
		return false
	}
	return act.Parse(name).Verb == "" || strings.Contains(name, "-")
}

// hasRules reports whether a program has rows in the table, a function or a reach, or is a wrapper.
func hasRules(name string) bool {
	_, listed := rowsFor(name)
	return listed || handlerFor(name) != nil || reachOf()[name] != noReach || wrappers()[name] != ""
}

// followCommandIn follows the first known program in args. Options, their values and at most skip other operands may
// precede it.
func followCommandIn(sh *shell.Shell, args []string, skip int, in string) string {
	for i, arg := range args {
		isForPeople := match.In(args[max(i-1, 0)], forPeople...)
		switch words := strings.Fields(arg); {
		case len(words) == 0, arg[0] == '-', isAssignment(arg):
			continue
		case len(words) > 1 && !isForPeople && (words[0] == "cd" || isKnownProgram(sh, words[0])):
			return sh.Script(arg, in)
		case len(words) == 1 && i+1 < len(args) && isKnownProgram(sh, arg):
			return sh.Command(args[i:], in)
		case isAfterOption(args, i):
			continue
		default:
			skip--
			if skip < 0 {
				return ""
			}
		}
	}
	return ""
}

// followLaunched follows the command that any program runs after a word such as exec, as in: lerna exec --scope api --
// git push. The word may have another meaning, so the caller examines the program itself too.
func followLaunched(sh *shell.Shell, name string, args []string, in string) string {
	// Options may precede the sub-command of a wrapper: pnpm --filter api exec.
	for i := 1; i < len(args) && (strings.HasPrefix(args[i-1], "-") || isAfterOption(args, i-1)); i++ {
		if wrappers()[name+"_"+args[i]] != "" {
			return sh.Command(append([]string{name}, args[i:]...), in)
		}
	}

	at := launchWordAt(name, args)
	if at < 0 {
		return ""
	}

	sub := sh.Clone()
	virtual := match.In(name, "vagrant", "multipass", "limactl", "colima", "minikube", "orb", "lxc", "incus", "pct",
		"devcontainer")
	inService := args[at] == "exec" && reachOf()[name] >= trialReach && name != "terragrunt"
	if virtual || inService || args[at] == "ssh" {
		// The words before the command name the machine.
		target := args
		beginsCommand := func(arg string) bool { return arg == "--" || strings.Contains(arg, " ") }
		if end := slices.IndexFunc(args, beginsCommand); end >= 0 {
			target = args[:end]
		}
		sub = enterHost(sh, strings.Join(target, " "), virtual)
	}

	return followCommandIn(sub, args[at+1:], 1, in)
}

// launchWordAt returns the index of the argument after which a program may run a command, or -1.
func launchWordAt(name string, args []string) int {
	if isHarmless(name) || match.In(name, talkers...) || match.In(name, testers...) {
		return -1
	}

	// For these tools, "run" and "test" start code of the project, which gets the remaining arguments.
	if match.In(name, "npm", "pnpm", "yarn", "bun", "go", "cargo", "dotnet", "swift", "deno") {
		at := indexOfAny(args, "exec", "exec-env", "foreach", "ssh", "tool")
		if at < 0 || match.Any(args[:at], "run", "test") {
			return -1
		}
		return at
	}

	if handlerFor(name) != nil && !match.In(name, "nx", "gcloud", "az", "kubectl", "oc") {
		return -1
	}
	at := indexOfAny(args, "exec", "exec-env", "foreach", "ssh", "run", "shell", "with", "--", "new-session",
		"new-window", "send-keys")
	if at < 0 || match.Any(args[:at], "tool") {
		return -1
	}
	return at
}

// handleXargs follows a command with the words of the input as its operands. With -I, it runs once for each word.
func handleXargs(sh *shell.Shell, args []string, in string) string {
	replace := option(args, "-I", "--replace")
	if from := option(args, "-a", "--arg-file"); from != "" {
		in = sh.Read(from)
	}

	command := commandAfter(args[1:], 0, "-I", "-n", "-P", "-L", "-d", "-s", "-a", "-E", "--arg-file", "--max-args",
		"--max-procs", "--delimiter")
	if len(command) == 0 {
		return in
	}

	items := []string{in}
	if text := sh.InlineFiles(in); !mark.Has(text, mark.Unknown) {
		items = strings.Fields(text)
	}
	if len(items) == 0 {
		return ""
	}

	sh = sh.Clone()
	sh.Each = sh.Each || mark.Has(in, mark.Unknown, mark.Some, mark.Download)
	if replace == "" {
		return sh.Clone().Command(append(slices.Clip(command), items...), "")
	}

	sh.Many = true
	var out strings.Builder
	for _, it := range items {
		words := make([]string, len(command))
		for i, word := range command {
			words[i] = sh.ReplaceAll(word, replace, it)
		}
		out.WriteString(sh.Clone().Command(words, ""))
	}

	return out.String()
}
