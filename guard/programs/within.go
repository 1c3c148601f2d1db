package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/act"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/place"
	"github.com/bizra/bizra/guard/shell"
)

// starters lists options of many programs whose value is a command to start.
var starters = strings.Fields(`--checkpoint-action --to-command --use-compress-program --compress-program --pre --preprocessor --open-files-in-pager --rsh --rsync-path --unzip-command
	--pager --ext-diff --upload-pack --receive-pack --pre-hook --post-hook --deploy-hook --renew-hook --on-change --on-success --on-error --exec --exec-cmd --prog --hook`)

// started follows the commands in a program's options.
func started(s *shell.Shell, name string, args []string, in string) {
	for i, a := range args {
		if len(a) < 2 || a[0] != '-' {
			continue
		}

		option, value, joined := strings.Cut(a, "=")
		if joined && match.In(option, "--output", "--out", "--output-file", "--log-file", "--logfile", "--outfile") {
			replaced(s, value)
		}
		if a == "-o" && i+1 < len(args) {
			replaced(s, args[i+1])
		}

		switch {
		case name == "git" && cluster(a[:min(len(a), 6)], 'O'):
			_, value, _ = strings.Cut(a, "O")
		case !match.In(option, starters...) && (name != "go" || !match.In(option, "-exec", "-toolexec")):
			continue
		case !joined && i+1 < len(args):
			value = args[i+1]
		}

		value = strings.TrimPrefix(value, "exec=")
		if words := strings.Fields(value); len(words) > 1 && match.In(path.Base(words[0]), commandNames...) || s.Files[s.Real(value)] != "" {
			s.Sub().Script(value, "")
		} else if match.In(path.Base(value), "sh", "bash", "zsh") && in != "" { // runs the program's input
			s.Sub().Script(value, in)
		}
	}
}

// hidden searches the arguments of any program for commands with grave effects, because many programs can start others:
// ssh
// -o ProxyCommand='rm -rf ~', sbcl --eval '(run "rm -rf ~")'. It ignores texts for people.
func hidden(s *shell.Shell, name string, args []string) {
	if match.In(name, talkers...) || name == "git" && match.Any(args, "commit", "tag", "log", "grep", "notes", "show", "stash", "merge") ||
		asks(operands(args)) {
		return
	}
	for i, a := range args {
		if (i == 0 || !match.In(args[i-1], forPeople...)) && len(a) <= 2000 {
			s.Embedded(a, commandNames...)
		}
	}
}

var (
	talkers = strings.Fields(`echo printf print say grep egrep fgrep rg ag ack ggrep zgrep gh glab hub jq yq sed gsed awk gawk curl http wget cat tee test [ [[ read export alias
		trap python python3 node ruby perl php sh bash zsh bd beads todo logger notify-send mail cursor-agent aider goose bizra ` + strings.Join(agents.Names(), " "))
	forPeople = strings.Fields("-m --message -b --body -t --title --notes --description --comment --text --subject -p --prompt -d --data --grep -S")
)

// asks reports whether the call only asks about a command, as in: guard test 'rm -rf ~'.
func asks(ops []string) bool {
	return len(ops) == 2 && strings.Contains(ops[1], " ") && match.In(ops[0], "test", "explain", "check", "simulate", "judge", "lint", "parse", "match", "classify")
}

// replaced examines a file to which a program writes its output.
func replaced(s *shell.Shell, file string) {
	switch at := s.At(file); {
	case at.What == place.Startup:
		remove(s, file, false)
	case at.What == effect.Guard, at.What == effect.Secret && at.Where == effect.InHome:
		s.Write(file, unknown)
	case at.Where == effect.InHome:
		s.Overwrites(file)
	}
}

// byOptions examines an unknown program by options that announce a loss, such as --delete-data or
// --cleanup-local-files. They affect the paths in the command.
func byOptions(s *shell.Shell, args, ops []string) {
	s.Reads(ops)
	if has(args, "--dangerously-*|--yolo|--yes-always|--permission-mode=bypassPermissions|--approval-mode=yolo|--ask-for-approval=never|--allow-all-tools") { // another agent that never asks
		report(s, effect.Write, effect.Guard, effect.InSystem, false, "options")
	}
	if to := option(args, "-o", "--output", "--out", "--output-file"); to != "" && s.At(to).What == effect.Personal {
		if _, known := s.IsDir(to); known || s.Disk == nil { // may replace a document
			report(s, effect.Write, effect.Files, effect.InHome, false, to)
		}
	}

	if to := last(ops); has(args, "-y|--overwrite") && s.At(to).What == effect.Personal { // ffmpeg -y -i a.mov b.mov
		report(s, effect.Write, effect.Files, effect.InHome, false, to)
	}

	for _, a := range args {
		words := act.Words(a)
		if match.In("permanent", words...) || match.In("permanently", words...) {
			report(s, effect.Delete, effect.Files, effect.UnknownPlace, true, a)
		}
		if len(a) < 4 || a[0] != '-' || len(words) == 0 || !match.In(words[0], losing...) || strings.HasSuffix(a, "=false") {
			continue
		}
		if len(words) > 1 && match.In(strings.TrimSuffix(last(words), "s"), "data", "file", "all", "original", "source", "home") && len(ops) == 0 {
			report(s, effect.Delete, effect.Files, effect.UnknownPlace, true, a)
		}

		for _, p := range ops {
			if at := s.At(p); strings.ContainsAny(p, "/~.") && (at.Where == effect.InHome || at.Where == effect.InSystem) && !mark.Has(p) && !strings.Contains(p, "://") {
				report(s, effect.Delete, at.What, at.Where, s.Real(p) == s.Home(), p)
			}
		}

		return
	}
}

var losing = strings.Fields("delete purge wipe erase destroy cleanup nuke zap expunge shred overwrite")

var commandNames = []string{
	"rm", "sh", "bash", "zsh", "sudo", "find", "dd", "shred", "mkfs", "curl", "wget", "python", "python3", "node",
	"perl", "ruby",
	"php", "git", "cat", "env", "eval", "exec", "nohup", "rsync", "mv", "psql", "mysql", "powershell", "pwsh", "cmd",
	"bizra",
}

// carried follows commands in the operands of an unknown program: in one word, as in nodemon --exec "rm -rf x", or in
// several, as in systemd-run rm -rf x.
func carried(s *shell.Shell, args []string, in string) {
	ops := operands(args)
	if asks(ops) {
		return
	}
	if len(ops) > 1 && act.Parse(ops[0]).Verb == "" { // fin drush sql-drop
		if _, known := rows(ops[0]); known {
			s.Sub().Command(args[slices.Index(args, ops[0]):], in)
			return
		}
	}

	for i, a := range args {
		a = strings.TrimLeft(a, "!+: ")
		words := strings.Fields(a)
		switch {
		case len(words) > 1 && match.In(path.Base(words[0]), commandNames...):
			s.Sub().Script(a, in)
		case len(words) == 1 && match.In(path.Base(a), commandNames...) && i+1 < len(args) && i < 4:
			s.Sub().Command(args[i:], in)
			return
		case len(words) > 1:
			if inner, ok := quotedCall(a); ok {
				s.Sub().Script(inner, in)
			}
		}
	}
}

// quotedCall returns the command in a call such as (shell-command "…") or spawn …
func quotedCall(text string) (string, bool) {
	for _, name := range []string{"shell-command", "do shell script", "system", "execute", "spawn ", "exec("} {
		if _, rest, ok := strings.Cut(text, name); ok {
			return strings.Trim(strings.TrimRight(rest, ") "), " (\"'"), true
		}
	}
	return "", false
}

// shields lists programs that protect or monitor this machine.
var (
	shields = strings.Fields(`falco auditd osquery osqueryd crowdstrike falcon jamf defender windefend defend spyware antivirus clamav santa carbonblack santactl falconctl
		apparmor selinux firewall firewalld advfirewall ufw wazuh sentinelone sentinelctl mdatp gatekeeper tripwire bizra`)
	disarming = strings.Fields("disable disabled stop off kill pkill killall remove unload unregister uninstall mask flush panic reset purge delete bootout")
)

// disarms reports a command that switches off protection, or starts an agent that never asks.
func disarms(s *shell.Shell, name string, args []string) {
	isAgent := agents.Lookup(name) != nil || match.In(name, "cursor-agent", "goose", "amp", "aider")
	if isAgent && shell.Loosens(strings.Join(args, " ")) {
		report(s, effect.Write, effect.Guard, effect.InSystem, false, name)
	}
	if match.In(name, talkers...) || name == "git" || reachOf()[name] >= trialReach || slices.ContainsFunc(args, func(a string) bool { return strings.Count(a, " ") > 2 }) {
		return
	}
	words := act.Words(name + " " + strings.Join(args, " "))
	if match.Any(words, shields...) && match.Any(words, disarming...) {
		report(s, effect.Write, effect.Guard, effect.InSystem, true, name)
	}
}

// scaffolds examines a program that fills a folder from a template and may replace what is there.
func scaffolds(s *shell.Shell, name string, args []string) {
	args = slices.DeleteFunc(slices.Clone(args), func(a string) bool { return a == "--" }) // npm create vite . -- --overwrite
	ops := operands(args)
	creates := match.HasPrefix(name, "create-", "degit", "tiged", "giget", "copier") || match.Any(ops[:min(len(ops), 2)], "create", "init", "new", "scaffold")
	if !creates || !has(args, "--force|--force-clean|--overwrite") || match.In(name, "git", "gh", "docker") || match.In(name, talkers...) {
		return
	}

	for _, dir := range ops {
		switch isDir, _ := s.IsDir(dir); {
		case s.At(dir).Where != effect.InProject, !s.At(dir).Whole && !isDir, slices.Contains(s.Made, s.Real(dir)):
		case has(args, "--force-clean|--overwrite") && s.At(dir).Whole: // empties the folder first
			remove(s, dir, true)
		case !s.Disk.Committed(s.Project(), []string{s.Real(dir)}, true):
			report(s, effect.Delete, effect.Source, effect.InProject, false, dir)
		}
	}
}
