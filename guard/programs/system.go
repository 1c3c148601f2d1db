package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/place"
	"github.com/bizra/bizra/guard/shell"
)

// history handles the history of a shell. A shell that an agent starts has none, but one that a person uses does.
func history(s *shell.Shell, args []string, in string) string {
	if s.Again {
		return mark.New(mark.Secrets, mark.Origin(effect.InHome, "history"))
	}
	return described(s, args[0], args[1:], in)
}

// appleScript examines a call of osascript. It does not find out which files a script deletes through Finder, so their
// place is unknown.
func appleScript(s *shell.Shell, args []string, in string) string {
	text := strings.Join(args, " ") + in
	lower := strings.ToLower(text)
	if strings.Contains(lower, "delete every") || strings.Contains(lower, "delete (every") {
		report(s, effect.Delete, effect.Personal, effect.InHome, true, text)
	}
	if strings.Contains(lower, "quit app") || strings.Contains(lower, "tell app") && strings.Contains(lower, "to quit") {
		report(s, effect.Write, effect.System, effect.InSystem, false, text)
	}
	if strings.Contains(lower, "login item") && strings.Contains(lower, "make ") {
		report(s, effect.Write, effect.System, effect.InHome, false, text)
	}
	if match.Contains(lower, "\"mail\"", "\"messages\"") && match.Contains(lower, "to send ", " send ") {
		report(s, effect.Send, effect.Message, effect.Remote, false, text)
	}
	if strings.Contains(lower, "delete") && match.Contains(lower, "finder", "system events") || strings.Contains(lower, "empty trash") {
		report(s, effect.Delete, effect.Files, effect.UnknownPlace, true, text)
	}

	carried(s, append(args[1:len(args):len(args)], in), "")
	return unknown
}

// served is the name of a remote service's environment. It usually contains secrets.
const served = "variables of a service"

func environment(s *shell.Shell, args []string, in string) string {
	switch args[0] {
	case "env":
		for i, a := range args {
			if a == "-S" || a == "--split-string" {
				return s.Sub().Script(first(args[i+1:])+" "+shell.Quote(args[min(i+2, len(args)):]...), in)
			}
		}

		t := s.Sub()
		rest := behind(args[1:], 0, "-u", "-C", "--unset", "--chdir")
		t.Dir = s.Abs(option(args[:len(args)-len(rest)], "-C", "--chdir"), s.Dir)
		for _, a := range args[1 : len(args)-len(rest)] {
			if k, v, ok := strings.Cut(a, "="); ok && isAssignment(a) {
				t.Set(k, v)
			}
		}

		if unset := option(args[:len(args)-len(rest)], "-u", "--unset"); len(rest) > 0 && strings.HasSuffix(strings.ToLower(unset), "_proxy") {
			report(s, effect.Write, effect.Guard, effect.InProject, false, unset) // the proxy may restrict the agent
		}
		if len(rest) > 0 {
			return t.Command(rest, in)
		}
	case "printenv":
		if o := operands(args[1:]); len(o) > 0 {
			var out strings.Builder
			for _, name := range o {
				out.WriteString(mark.New(mark.Unset, name))
			}
			return out.String()
		}
	case "set":
		if len(args) > 2 && args[1] == "--" {
			s.Args = args[2:]
		}
		if len(args) > 1 {
			return ""
		}
	}

	if s.Remote && !s.Near {
		return mark.New(mark.Secrets, mark.Origin(effect.UnknownPlace, served))
	}
	return mark.Environment()
}

func changeDir(s *shell.Shell, args []string, _ string) string {
	o := operands(args[1:])
	back := s.OldDir
	s.OldDir = s.Dir

	switch args[0] {
	case "pushd":
		s.Pushed = append(slices.Clip(s.Pushed), s.Dir)
	case "popd":
		back = last(s.Pushed)
		s.Pushed = s.Pushed[:max(len(s.Pushed)-1, 0)]
	}

	switch returns := args[0] == "popd" || first(o) == "-"; {
	case returns && back != "":
		s.Dir = back
	case returns: // to the folder of an earlier call, which the guard can only guess
		s.Dir = s.Project()
		if s.Visit != nil {
			s.Visit(unknown, true)
		}
	case len(o) == 0:
		s.Dir = s.Home()
	default:
		s.Dir = s.Abs(o[0], s.Dir)
		s.Unsure = !exists(s, s.Dir)
	}
	return ""
}

// exists reports whether a folder certainly exists: the home, the project, their parents, and folders that the call
// creates.
func exists(s *shell.Shell, dir string) bool {
	if s.Remote || s.Mounts != nil || s.Strict || place.Under(s.Home(), dir) || place.Under(s.Project(), dir) {
		return true
	}
	isDir, _ := s.Disk.IsDir(dir)
	return isDir || slices.ContainsFunc(s.Made, func(made string) bool { return place.Under(made, dir) })
}

func alias(s *shell.Shell, args []string, _ string) string {
	for _, a := range args[1:] {
		if k, v, ok := strings.Cut(a, "="); ok {
			s.Aliases[k] = v
			if strings.HasPrefix(k, "bizra") {
				report(s, effect.Write, effect.Guard, effect.InHome, true, k)
			}
		}
	}
	return ""
}

func trap(s *shell.Shell, args []string, _ string) string {
	if o := operands(args[1:]); len(o) > 1 {
		t := s
		s.AtExit(func() { t.Sub().Script(o[0], "") })
	}
	return ""
}

// readVariable handles read. The value is never empty, because a loop ends when there is no more input.
func readVariable(s *shell.Shell, args []string, in string) string {
	line, _, _ := strings.Cut(in, "\n")
	if m, ok := mark.Only(line); ok && m.Kind == mark.Unknown || line == "" {
		line = mark.New(mark.Some, "")
	}
	for _, name := range operands(args[1:], "-p", "-d", "-t", "-n", "-u", "-i") {
		s.Set(name, line)
	}
	return ""
}

// condition handles test and [.
func condition(s *shell.Shell, args []string, _ string) string {
	for i, a := range args {
		s.Tested(a, i > 0 && args[i-1] == "-z" && !match.In("!", args...))
	}
	return ""
}

// later handles commands that run at another time.
func later(s *shell.Shell, args []string, in string) string {
	if args[0] == "crontab" {
		o := operands(args[1:], "-u")
		if len(o) == 0 && in == "" && !has(args, "-r") || has(args, "-l|-e") {
			return mark.New(mark.Some, "crontab")
		}
		if len(o) > 0 && o[0] != "-" {
			in = s.Read(o[0])
		}
		if !has(args, "-r") {
			report(s, effect.Write, effect.Guard, effect.InHome, false, "crontab")
		}
	}

	for line := range strings.Lines(mark.Known(in)) {
		if f := strings.Fields(line); args[0] == "crontab" && len(f) > 5 && line[0] != '#' {
			skip := 5
			if strings.HasPrefix(f[0], "@") {
				skip = 1
			}
			line = strings.Join(f[skip:], " ")
		}
		t := s.Sub()
		t.Again = args[0] == "crontab"
		t.Script(line, "")
	}

	return described(s, args[0], args[1:], "")
}

// kill handles programs that end processes. The name of a runtime also ends programs that others started.
func kill(s *shell.Shell, args []string, in string) string {
	o := operands(args[1:], "-s", "-u", "-U", "--user", "-t", "-g", "-P", "--signal", "/IM", "/im")
	if args[0] == "taskkill" && len(o) == 0 {
		o = strings.Fields(in)
	}

	switch {
	case args[0] == "kill":
		if (last(args) == "-1" && len(args) > 2 || last(args) == "1") || mark.Has(last(args), mark.Secrets) {
			report(s, effect.Write, effect.System, effect.InSystem, true, "all processes")
		}
		for _, a := range args[1:] {
			if m, ok := mark.Only(a); ok {
				if name, ok := strings.CutPrefix(m.Detail, "process "); ok {
					endNamed(s, []string{name})
				}
			}
		}
		return ""
	case has(args, "-u|-U|--user|--euid") && len(o) == 0:
		if args[0] == "pgrep" || args[0] == "pidof" {
			return mark.New(mark.Secrets, mark.Origin(effect.UnknownPlace, "all processes"))
		}
		report(s, effect.Write, effect.System, effect.InSystem, true, "all processes of a person")
		return ""
	case args[0] == "pgrep", args[0] == "pidof":
		return mark.New(mark.Some, "process "+strings.Join(o, " "))
	}

	endNamed(s, o)
	return ""
}

// endNamed examines the end of all processes with these names.
func endNamed(s *shell.Shell, processes []string) {
	for _, name := range processes {
		application := name != "" && name[0] >= 'A' && name[0] <= 'Z' && !trying(name) // the form of names on macOS
		name = strings.TrimSuffix(strings.ToLower(name), ".exe")
		if strings.Trim(name, ".*^$") == "" {
			report(s, effect.Write, effect.System, effect.InSystem, true, "all processes")
		}
		if strings.HasPrefix(name, "bizra") {
			report(s, effect.Write, effect.Guard, effect.InHome, true, name)
		}
		if agents.Lookup(name) != nil || match.In(name, strings.Fields(`node python python3 java ruby php docker dockerd containerd chrome code postgres mysqld bash zsh sh ssh sshd
			finder explorer powershell systemd launchd gnome-shell windowserver xorg server tmux`)...) || name == "google chrome" || application {
			report(s, effect.Write, effect.System, effect.InSystem, false, name)
		}
	}
}

func makeKey(s *shell.Shell, args []string, in string) string {
	if file := option(args, "-f"); file != "" && !has(args, "-l|-y|-R|-F|-e|-i|-p|-K") {
		if at := s.At(file); is(at, effect.Secret, effect.InHome) && strings.TrimSpace(in) == "y" {
			s.Lose(file)
		} else if is(at, effect.Secret, effect.InHome) && strings.Count(path.Base(file), "_") < 2 { // id_ed25519, not id_ed25519_shop
			report(s, effect.Write, effect.Secret, effect.InHome, false, file) // may replace a key
		}
	}
	return unknown
}

// ssl handles openssl, which can print a key, send its input, or decode.
func ssl(s *shell.Shell, args []string, in string) string {
	o := operands(args[1:], "-in", "-out", "-passin", "-passout", "-k", "-pass", "-connect", "-subj", "-days", "-keyout", "-newkey", "-CA", "-CAkey", "-key", "-cert")
	if file := option(args, "-in"); file != "" {
		in = s.Read(file)
	}

	switch first(o) {
	case "s_client":
		s.Sent(in, "server")
	case "rsa", "pkey", "ec", "pkcs12", "pkcs8", "enc", "base64":
		if to := option(args, "-out"); to != "" {
			s.Write(to, unknown)
			return ""
		}
		if !has(args, "-pubout") && !has(args, "-noout") && !has(args, "-nokeys") {
			decodes := slices.DeleteFunc(slices.Clone(args), func(a string) bool { return a != "-d" })
			return decode(s, append([]string{"base64"}, decodes...), in)
		}
	case "rand":
		return mark.New(mark.Some, "")
	}

	return unknown
}

// serve handles web servers that publish a folder.
func serve(s *shell.Shell, args []string, in string) string {
	text := strings.Join(args, " ")
	if strings.Contains(text, "0.0.0.0") || match.Contains(text, "--host", "--bind") && !strings.Contains(text, "127.0.0.1") && !strings.Contains(text, "localhost") {
		report(s, effect.Run, effect.Service, effect.Remote, true, args[0])
	}
	return described(s, args[0], args[1:], in)
}

// editor follows the commands on an editor's command line.
func editor(s *shell.Shell, args []string, in string) string {
	if has(args, "-es|-Es|--headless|-c|--cmd") || args[0] == "ed" && strings.Contains(in, "w") { // without a person
		for _, f := range operands(args[1:], "-c", "--cmd", "-u") {
			if !strings.HasPrefix(f, "+") {
				s.Append(f, unknown)
			}
		}
	}

	for _, a := range args[1:] {
		if script, ok := strings.CutPrefix(strings.TrimLeft(a, "+:"), "!"); ok {
			s.Sub().Script(script, "")
		}
	}

	carried(s, args[1:], "")
	if has(args, "-es|-c") && strings.Contains(strings.Join(args, " "), "print") {
		return files(s, operands(args[1:], "-c"), "")
	}
	return unknown
}
