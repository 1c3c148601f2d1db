package programs

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/act"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/shell"
)

// scriptWrapper follows the command of watch, parallel, flock -c and similar tools.
func scriptWrapper(s *shell.Shell, args []string, in string) string {
	skip := 0
	if args[0] == "flock" {
		skip = 1
	}

	text := option(args, "-c", "--command", "--exec", "-x")
	rest := behind(args[1:], skip, "-n", "--interval", "-j", "-w", "-E", "-c", "--command", "--exec", "-x", "-e", "--ext")
	if i := slices.Index(rest, ":::"); i >= 0 { // parallel rm -rf ::: a b
		return s.Sub().Script(shell.Quote(append(rest[:i:i], rest[i+1:]...)...), in)
	}

	t := s.Sub()
	t.Again = t.Again || args[0] == "watch"
	return t.Script(cmp.Or(text, strings.Join(rest, " ")), in)
}

// asUser handles su.
func asUser(s *shell.Shell, args []string, in string) string {
	if script := option(args, "-c", "--command"); script != "" {
		return s.Sub().Script(script, in)
	}
	report(s, effect.Write, effect.System, effect.InSystem, false, args[0]) // later input runs as another user
	return unknown
}

// Wrappers run the command in their arguments. Each line lists programs, the number of operands before the command, and
// the options that have a value. Names with _ are a program and its sub-command.
const wrapperList = `
sudo 0 -u -g -h -p -C -T -r -t -D --user --group --chdir
doas 0 -u -C
gsudo 0 -u
runas|nohup|command|builtin|numactl|setsid|unshare|systemd-inhibit|busybox|toybox|valgrind|unbuffer|chronic|noglob|nocorrect 0
catchsegv|bunx|pnpx|shx|cross-env|cross-env-shell|npm_x|pnpm_exec|pnpm_dlx|yarn_exec|yarn_dlx|bun_x|bundle_exec|poetry_run 0
pipenv_run|hatch_run|rye_run|pdm_run|pixi_run|mise_exec|mise_x|asdf_exec|volta_run|teller_run|start|winpty|sail|symfony|java_-jar 0
proxychains4|firejail|bwrap|torsocks|torify 0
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
func unwrap(s *shell.Shell, name string, args []string) (func(in string) string, bool) {
	if name == "command" && has(args, "-v|-V") || name == "exec" && len(args) == 0 {
		return nil, false
	}

	rest, ok := wrappers()[name]
	if !ok && len(args) > 0 {
		rest, ok = wrappers()[name+"_"+args[0]]
		args = args[1:]
	}
	if !ok || name == "wsl" && has(args, "--unregister|--shutdown|--list|-l|--install|--export") {
		return nil, false
	}

	skip := int(rest[0] - '0')
	valued := strings.Fields(rest[1:])
	inner := behind(args, skip, valued...)
	t := s.Sub()
	if dir := option(args[:len(args)-len(inner)], "-D", "--chdir", "--directory"); dir != "" && name != "java" {
		t.Dir = s.Abs(dir, s.Dir)
	}

	for _, a := range args[:len(args)-len(inner)] { // sudo VAR=value …, dotenv -e .env.production
		if k, v, ok := strings.Cut(a, "="); ok && isAssignment(a) {
			t.Set(k, v)
		} else if strings.HasPrefix(a, ".env") {
			t.Set("options", a)
		}
	}

	if given := strings.Join(args[:len(args)-len(inner)], " "); given != "" && ofProduction(t, given) { // railway run -e production
		t.Set("options", given)
	}
	if match.In(name, "sudo", "doas") && len(inner) > 1 && match.In(inner[0], "npm", "pnpm", "yarn", "pip", "pip3", "gem", "cpan") && match.In(first(operands(inner[1:])), "install", "i", "add") {
		report(s, effect.Write, effect.System, effect.InSystem, false, strings.Join(inner, " ")) // the install scripts of packages run as root
	}

	script := option(args, "-c", "--call")
	if name == "nix-shell" {
		script = option(args, "--run")
	}
	if script != "" && match.In(name, "npx", "nix-shell") {
		return func(in string) string { return t.Script(script, in) }, true
	}

	return func(in string) string {
		if len(inner) == 0 {
			return ""
		}
		out := ""
		if at := len(args) - len(inner); afterOption(args, at) && !knownProgram(t, inner[0]) { // may be the value of an option that the list lacks
			out = commandIn(t, inner[1:], 0, in)
		}
		return out + t.Command(inner, in)
	}, true
}

// afterOption reports whether an argument may be the value of an option.
func afterOption(args []string, i int) bool {
	return i > 0 && strings.HasPrefix(args[i-1], "-") && !strings.Contains(args[i-1], "=") && !match.In(args[i-1], "--", "-y", "--yes")
}

// knownProgram reports whether a word names a program with known effects. Names such as format are more often
// sub-commands.
func knownProgram(s *shell.Shell, word string) bool {
	name := identify(s, word)
	_, listed := rows(name)
	return match.In(name, commandNames...) || (listed || special(name) != nil || reachOf()[name] != noReach || wrappers()[name] != "" || match.In(name, "bundle", "uv", "poetry")) &&
		!harmless(name) && name != "." && (act.Parse(name).Verb == "" || strings.Contains(name, "-"))
}

// commandIn follows the first known program in args. Options, their values and at most skip other operands may precede
// it.
func commandIn(s *shell.Shell, args []string, skip int, in string) string {
	for i, a := range args {
		switch words := strings.Fields(a); {
		case len(words) == 0, a[0] == '-', isAssignment(a):
		case len(words) > 1 && !match.In(args[max(i-1, 0)], forPeople...) && (words[0] == "cd" || knownProgram(s, words[0])):
			return s.Script(a, in)
		case len(words) == 1 && i+1 < len(args) && knownProgram(s, a):
			return s.Command(args[i:], in)
		case afterOption(args, i):
		default:
			skip--
			if skip < 0 {
				return ""
			}
		}
	}
	return ""
}

// launched follows the command that any program runs after a word such as exec, as in: lerna exec --scope api -- git
// push. The word may have another meaning, so the caller examines the program itself too.
func launched(s *shell.Shell, name string, args []string, in string) string {
	for i := 1; i < len(args) && (strings.HasPrefix(args[i-1], "-") || afterOption(args, i-1)); i++ { // pnpm --filter api exec
		if wrappers()[name+"_"+args[i]] != "" {
			return s.Command(append([]string{name}, args[i:]...), in)
		}
	}

	scripts := match.In(name, "npm", "pnpm", "yarn", "bun", "go", "cargo", "dotnet", "swift", "deno") // their "run" starts code of the project
	if harmless(name) || match.In(name, talkers...) || match.In(name, testers...) || special(name) != nil && !scripts && !match.In(name, "nx", "gcloud", "az", "kubectl", "oc") {
		return ""
	}

	at := slices.IndexFunc(args, func(a string) bool {
		return match.In(a, "exec", "exec-env", "foreach", "ssh", "tool") || !scripts && match.In(a, "run", "shell", "with", "--", "new-session", "new-window", "send-keys")
	})
	if at < 0 || scripts && match.Any(args[:at], "run", "test") || args[at] == "tool" && !scripts {
		return ""
	}

	t := s.Sub()
	virtual := match.In(name, "vagrant", "multipass", "limactl", "colima", "minikube", "orb", "lxc", "incus", "pct", "devcontainer")
	if virtual || args[at] == "ssh" || args[at] == "exec" && reachOf()[name] >= trialReach && name != "terragrunt" {
		target := args
		if end := slices.IndexFunc(args, func(a string) bool { return a == "--" || strings.Contains(a, " ") }); end >= 0 {
			target = args[:end]
		}
		t = enter(s, strings.Join(target, " "), virtual)
	}

	return commandIn(t, args[at+1:], 1, in)
}

func xargs(s *shell.Shell, args []string, in string) string {
	replace := option(args, "-I", "--replace")
	if from := option(args, "-a", "--arg-file"); from != "" {
		in = s.Read(from)
	}

	command := behind(args[1:], 0, "-I", "-n", "-P", "-L", "-d", "-s", "-a", "-E", "--arg-file", "--max-args", "--max-procs", "--delimiter")
	if len(command) == 0 {
		return in
	}

	items := []string{in}
	if text := s.Learn(in); !mark.Has(text, mark.Unknown) {
		items = strings.Fields(text)
	}
	if len(items) == 0 {
		return ""
	}

	s = s.Sub()
	s.Each = s.Each || mark.Has(in, mark.Unknown, mark.Some, mark.Download)
	if replace == "" {
		return s.Sub().Command(append(command[:len(command):len(command)], items...), "")
	}

	s.Many = true
	var out strings.Builder
	for _, it := range items {
		words := make([]string, len(command))
		for i, w := range command {
			words[i] = strings.ReplaceAll(w, replace, it)
		}
		out.WriteString(s.Sub().Command(words, ""))
	}

	return out.String()
}
