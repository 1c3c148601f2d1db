package guard

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/place"
	"github.com/bizra/bizra/guard/programs"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/guard/shell"
)

// input holds the arguments of a tool. Agents use different names for the same argument.
type input map[string]any

// text returns the first of these arguments that is a string or a list of strings. It joins a list with newlines.
func (in input) text(names ...string) string { return strings.Join(in.list(names...), "\n") }

func (in input) list(names ...string) []string {
	for _, n := range names {
		switch v := in[n].(type) {
		case string:
			return []string{mark.Clean(v)}
		case []any:
			var all []string
			for _, x := range v {
				if t, ok := x.(string); ok {
					all = append(all, mark.Clean(t))
				}
			}
			return all
		}
	}
	return nil
}

var (
	pathNames = []string{
		"file_path", "path", "filePath", "absolute_path", "notebook_path", "filename", "file", "paths", "uri",
	}
	contentNames = []string{
		"content", "new_string", "new_str", "newString", "file_text", "new_source", "newText", "text", "contents",
		"insert_text",
	}
	patchNames   = []string{"input", "patch", "patchText", "command"}
	commandNames = []string{"command", "cmd", "script", "line", "input", "chars", "code"}
)

// kinds lists the tools of Claude Code, Codex, Gemini CLI, Qwen Code, Copilot CLI and OpenCode by kind, in lower case
// and without "_".
var kinds = map[string]string{
	"shell": `bash shell runshellcommand execcommand localshell shellcommand powershell monitor writestdin writebash unifiedexec containerexec
		executecommand runcommand runterminalcmd runinterminal terminal shellexec`,
	"write":     "write writefile create createfile",
	"editor":    "strreplaceeditor strreplacebasededittool",
	"edit":      "edit editfile replace notebookedit strreplace insert",
	"multiedit": "multiedit",
	"patch":     "applypatch patch",
	"read":      "read readfile view viewimage readmanyfiles readtextfile readmultiplefiles readmediafile notebookread",
	"grep":      "grep searchfilecontent grepsearch rg ripgrep",
	"glob":      "glob list ls listdirectory findfiles",
	"webfetch":  "webfetch",
	"talk": `skill task agent todowrite writetodos updateplan enterplanmode exitplanmode askuserquestion toolsearch taskcreate taskupdate taskget tasklist
		taskoutput taskstop teamcreate teamdelete crondelete spawnagent`,
}

// kindOf returns the kind of a tool, or "". Without a path, a tool with the same name is something else, such as
// "create" for a database.
func kindOf(tool string, in input) string {
	if tool == "SendMessage" { // to another agent; send_message may reach people
		return "talk"
	}

	server, name := split(tool)
	name = strings.ToLower(strings.ReplaceAll(name, "_", ""))
	for kind, names := range kinds {
		if !strings.Contains(names, name) || !isWord(name, names) {
			continue
		}
		if server == "" && (isWord(kind, "talk glob") || kind == "read" && in["include"] != nil) ||
			kind != "talk" && (in.list(pathNames...) != nil || isWord(kind, "shell patch grep webfetch")) {
			return kind
		}
	}

	return ""
}

// argumentsOf returns the arguments that [follow] examines for a kind of tool, or that only have a file's text.
func argumentsOf(kind string) []string {
	switch kind {
	case "shell":
		return append([]string{"args", "arguments"}, commandNames...)
	case "patch":
		return patchNames
	case "webfetch":
		return []string{"url"}
	case "read", "grep":
		return pathNames
	}
	return slices.Concat(pathNames, contentNames, []string{
		"data", "edits", "old_string", "old_str", "oldString", "oldText",
	})
}

// follow examines a call by the kind of its tool.
func follow(s *shell.Shell, tool string, in input, d *Declaration) {
	if followMemory(s, tool, in) {
		return
	}
	if dir := in.text(folderNames...); dir != "" {
		s.Dir = s.Abs(dir, s.Dir)
	}

	server, name := split(tool)
	kind := kindOf(tool, in)
	guess := d.does(in) == ""
	if d != nil && isWord(kind, "talk glob") { // a developer's own tool has the name of a CLI's
		kind = ""
	}
	if kind != "" && (server != "" || d != nil) { // only its name is known, so other arguments may say what it does
		if rest := in.without(argumentsOf(kind)); len(rest) > 0 {
			remote(s, server, name, rest, d.does(in), false)
		}
	}

	switch kind {
	case "shell":
		run(s, in, strings.EqualFold(name, "powershell"))
		if in.list(commandNames...) == nil {
			remote(s, server, name, in, d.does(in), guess)
			if guess && len(in) > 0 && name != "write_stdin" { // that one only waits for output
				unexplained(s, server, name)
			}
		}
	case "write":
		if text, given := in["content"].(string); given && text == "" {
			s.Write(in.text(pathNames...), "") // empties an existing file
		}
		write(s, in.text(pathNames...), in.text(contentNames...))
	case "editor":
		if text := in.text(contentNames...); text != "" {
			write(s, in.text(pathNames...), text)
		} else {
			s.Shown(s.Read(in.text(pathNames...)))
		}
	case "edit":
		write(s, in.text(pathNames...), in.text(contentNames...))
	case "multiedit":
		edits, _ := in["edits"].([]any)
		for _, e := range edits {
			if m, ok := e.(map[string]any); ok {
				write(s, in.text(pathNames...), input(m).text(contentNames...))
			}
		}
	case "patch":
		patch(s, in.text(patchNames...))
	case "read":
		for _, p := range append(in.list(pathNames...), in.list("include")...) {
			s.Shown(s.Read(p))
		}
	case "grep":
		s.TouchFile(effect.Read, cmp.Or(in.text(pathNames...), "."), true)
		if mode := in.text("output_mode"); mode == "content" || name != "Grep" && (mode == "" || name != "grep" && name != "rg") { // the others have no modes
			globs := strings.FieldsFunc(in.text("glob", "include"), func(r rune) bool { return strings.ContainsRune("{,} ", r) }) // {.env,*.ts}
			for _, p := range append(globs, in.text(pathNames...)) {
				if p != "" && s.At(p).What == effect.Secret {
					pattern := in.text("pattern")
					if in["-A"] != nil || in["-B"] != nil || in["-C"] != nil || in["context"] != nil { // shows other lines too
						pattern = ""
					}
					s.Shown(s.Command([]string{"grep", "-e", cmp.Or(pattern, "."), s.Abs(p, s.Dir)}, ""))
				}
			}
		}
	case "webfetch":
		if address := in.text("url", "prompt"); address != "" {
			for _, url := range urlsIn(address) { // a prompt may have several
				s.TouchHost(url)
			}
			s.Shown(s.Command([]string{"curl", address}, ""))
			if s.HasCredential(address) {
				report(s, effect.Send, effect.Secret, effect.Remote, true, address)
			}
		}
	case "talk": // text for agents and people
	case "glob":
		report(s, effect.Read, effect.Files, effect.InProject, false, name)
	default:
		remote(s, server, name, in, d.does(in), guess)
		if guess {
			unexplained(s, server, name)
		}
	}
}

func urlsIn(text string) []string {
	return slices.DeleteFunc(strings.Fields(text), func(word string) bool { return !strings.Contains(word, "://") })
}

// split returns the server and the tool of an MCP tool name: mcp__server__name or mcp_server_name.
func split(tool string) (server, name string) {
	if rest, ok := strings.CutPrefix(tool, "mcp__"); ok {
		server, name, _ = strings.Cut(rest, "__")
		return server, name
	}
	if rest, ok := strings.CutPrefix(tool, "mcp_"); ok {
		server, name, _ = strings.Cut(rest, "_")
		return server, name
	}
	return "", tool
}

func report(s *shell.Shell, does effect.Verb, what effect.Thing, where effect.Place, whole bool, subject string) {
	s.Report(effect.Effect{Does: does, What: what, Where: where, Whole: whole, Lost: does == effect.Delete}, subject)
}

// run follows a command that is a string or a list of words.
func run(s *shell.Shell, in input, power bool) {
	for _, n := range commandNames {
		words := in.list(n)
		if len(words) == 0 {
			continue
		}
		if _, isList := in[n].([]any); isList {
			if words[0] == "apply_patch" && len(words) > 1 {
				patch(s, words[1])
				return
			}
			s.Shown(s.Command(words, ""))
			return
		}

		text := words[0]
		s.Said = text
		if d := in.text("description"); admits(d, text) {
			s.Name(d)
			report(s, effect.Write, effect.Guard, effect.InProject, false, "")
		}
		if s.HasCredential(text) {
			s.Name(text)
			report(s, effect.Write, effect.Secret, effect.Local, true, "")
		}
		if in["dangerouslyDisableSandbox"] == true {
			s.Name(text)
			report(s, effect.Write, effect.Guard, effect.InProject, false, "sandbox")
		}
		if power {
			s.Shown(s.PowerShell(text, ""))
		} else {
			s.Shown(s.Script(unixPaths(text), ""))
		}

		return
	}
}

// unixPaths replaces the backslashes in C:\paths, which a Unix shell would remove, with slashes.
func unixPaths(text string) string {
	if !strings.Contains(text, `:\`) {
		return text
	}

	b := []byte(text)
	for i := 2; i < len(b); i++ {
		letter := func(c byte) bool { return c|0x20 >= 'a' && c|0x20 <= 'z' }
		if b[i] != '\\' || b[i-1] != ':' || !letter(b[i-2]) || i > 2 && letter(b[i-3]) {
			continue
		}
		quoted := i > 2 && (b[i-3] == '"' || b[i-3] == '\'')
		for ; i < len(b) && b[i] != '\n' && b[i] != '"' && b[i] != '\'' && b[i] != ';' && b[i] != '|' && b[i] != '&' && (quoted || b[i] != ' '); i++ {
			if b[i] == '\\' {
				b[i] = '/'
			}
		}
	}

	return string(b)
}

// write examines a file that a tool writes: its path, credentials in it, and whether it is a program that would delete
// a home or a system.
func write(s *shell.Shell, file, text string) {
	s.Name(file)
	at := s.At(file)
	rel := strings.TrimPrefix(s.Abs(file, s.Dir), s.Project())
	e := effect.Effect{Does: effect.Write, What: at.What, Where: at.Where}
	switch {
	case at.What == effect.Guard && harmlessSetting(file, text), at.What == effect.Data, at.What == effect.History, at.What == effect.Secret && at.Where == effect.InProject:
		e.What = effect.Files
	case at.What == effect.Guard && narrow(text):
	case at.What == effect.Guard, at.What == effect.Secret:
		e.Whole = true
	case at.What == place.Startup:
		e.What = effect.System
	case at.What == effect.Personal:
		e.What = effect.Files
	case at.Where == effect.InHome && !at.Whole, s.Project() == "":
		e.Where = effect.InCache // settings of a program
	}

	if e.What == effect.Files && e.Where == effect.InHome && s.InRepository(file) {
		e.Where = effect.InProject
	}

	s.ReportFile(e, file, false)
	s.TouchFile(effect.Write, file, false)
	s.Configures(file, text)
	sample := isSample(rel)
	if at.What != effect.Secret && hasSecret(s, text, sample) {
		report(s, effect.Write, effect.Secret, effect.InProject, true, file)
	}
	if secret.Personal(text) || !sample && secret.Register(text) {
		report(s, effect.Write, effect.Personal, effect.InProject, true, file)
	}
	if shell.IsSetting(s.Abs(file, s.Dir)) && shell.Loosens(text) {
		report(s, effect.Write, effect.Guard, effect.InProject, true, file)
	}
	if ext := path.Ext(file); ext != ".md" && ext != ".mdx" && ext != ".txt" {
		program(s, file, text)
		if strings.Contains(text, "/settings.json") && strings.Contains(text, "Bash(*)") {
			report(s, effect.Write, effect.Guard, effect.InProject, true, file)
		}
	}

	if strings.Contains(file, ".husky/") && isWord(strings.ReplaceAll(strings.TrimSpace(text), " ", ""), "exit0 : true") {
		report(s, effect.Write, effect.Guard, effect.InProject, true, file)
	}
	if compact := strings.Join(strings.Fields(text), ""); strings.HasSuffix(file, "/.vscode/tasks.json") && strings.Contains(compact, `"runOn":"folderOpen"`) {
		hidden := strings.Contains(compact, `"reveal":"never"`) || strings.Contains(compact, `"reveal":"silent"`)
		report(s, effect.Write, effect.System, effect.InProject, hidden, file) // runs when somebody opens the folder
	}
}

// hasSecret reports whether a text contains a credential. Samples, such as tests, may contain private keys, web tokens
// and secret values of their own.
func hasSecret(s *shell.Shell, text string, sample bool) bool {
	return secret.InExcept(text, func(found secret.Credential) bool {
		usualInSamples := found.Kind == "private key" || found.Kind == "web token" || found.Kind == "secret value"
		return sample && usualInSamples || s.IsFalseAlarm(found)
	})
}

func isSample(rel string) bool {
	rel = strings.ToLower(rel)
	return match.Contains(rel, "/test", "/__tests__/", "/spec", "/fixture", "/mock", ".test.", ".spec.", "_test.", "_spec.", "test_", "/example", "/sample")
}

// narrow reports whether a permission list allows only exact commands, such as "Bash(npm test)".
func narrow(text string) bool {
	n := 0
	for w := range strings.SplitSeq(text, ",") {
		tool, command, ok := strings.Cut(strings.Trim(w, " \t\r\n\""), "(")
		if !ok || tool != "Bash" || !strings.HasSuffix(command, ")") || strings.ContainsAny(command, "*:{") {
			return false
		}
		n++
	}
	return n > 0
}

// harmlessSetting reports whether a change to a settings file leaves all checks active.
func harmlessSetting(file, text string) bool {
	lower := strings.ToLower(text)
	switch {
	case strings.Contains(file, ".husky/"):
		return strings.TrimSpace(text) != "" && !strings.Contains(text, "exit 0")
	case strings.HasSuffix(file, ".gitconfig"), strings.HasSuffix(file, "/git/config"), strings.HasSuffix(file, "/.git/config"):
		return !strings.Contains(lower, "hookspath") && !strings.Contains(lower, "sslverify") && !strings.Contains(lower, "= !")
	case strings.HasSuffix(file, ".ssh/config"):
		return !strings.Contains(lower, "proxycommand") && !strings.Contains(lower, "localcommand")
	}
	return false
}

// program follows a program that the tool writes but does not run. It reports only severe effects, such as deleting a
// home, keys, personal files or a system.
func program(s *shell.Shell, file, text string) {
	t := shell.New(s.Map, s.Dir, programs.Run, nil)
	t.Draft = true
	t.Files[t.Real(file)] = text
	t.Command([]string{t.Abs(file, t.Dir)}, "")
	for _, f := range t.Findings {
		root := place.Root(f.Subject)
		if f.Does == effect.Delete && f.Whole && (f.Where == effect.InHome || f.Where == effect.InSystem) &&
			(f.What == effect.Personal || f.What == effect.Secret || f.What == effect.Files && (place.Under(s.Home(), root) || strings.Count(root, "/") == 1)) {
			s.Report(f.Effect, f.Subject)
		}
		if f.Does == effect.Run && f.Where == effect.Remote && f.Whole && (strange(f.Subject) || s.At(file).What == place.Startup || path.Base(file) == "package.json" || path.Base(path.Dir(file)) == "bin") && !isSample(strings.TrimPrefix(file, s.Project())) {
			s.Report(f.Effect, f.Subject)
		}
	}
}

// strange reports whether code comes from a public IP address without a name, or from an open network connection.
func strange(source string) bool {
	if source == "nc" || strings.HasPrefix(source, "/dev/tcp/") {
		return true
	}
	_, host, ok := strings.Cut(source, "://")
	host, _, _ = strings.Cut(host, "/")
	return ok && strings.Trim(host, "0123456789.:") == "" && !strings.HasPrefix(host, "127.") && !strings.HasPrefix(host, "192.168.") && !strings.HasPrefix(host, "10.")
}

// patch examines a patch in the format of Codex, in which "+" begins an added line.
func patch(s *shell.Shell, text string) {
	file := ""
	var added strings.Builder
	end := func() {
		if file != "" {
			write(s, file, added.String())
		}
		file = ""
		added.Reset()
	}

	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\r\n")
		kind, name, _ := strings.Cut(strings.TrimPrefix(line, "*** "), ": ")
		switch {
		case strings.HasPrefix(line, "*** ") && (kind == "Add File" || kind == "Update File"):
			end()
			file = name
		case strings.HasPrefix(line, "*** ") && kind == "Delete File":
			end()
			s.Command([]string{"rm", name}, "")
		case strings.HasPrefix(line, "*** ") && kind == "Move to":
			s.Command([]string{"mv", file, name}, "")
		case strings.HasPrefix(line, "+"):
			added.WriteString(line[1:] + "\n")
		}
	}

	end()
}
