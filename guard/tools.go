package guard

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/internal/programs"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/guard/shell"
)

// input holds the arguments of a tool. Agents use different names for the same argument.
type input map[string]any

// text returns the first of these arguments that is a string or a list of strings. It joins a list with newlines.
func (in input) text(names ...string) string { return strings.Join(in.list(names...), "\n") }

// list returns the strings of the first of these arguments that is a string or a list.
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

// toolsByKind lists the tools of Claude Code, Codex, Gemini CLI, Qwen Code, Copilot CLI and OpenCode by kind, in lower
// case and without "_".
var toolsByKind = map[string]string{
	"shell": `bash shell runshellcommand execcommand localshell shellcommand powershell monitor writestdin writebash
		unifiedexec containerexec executecommand runcommand runterminalcmd runinterminal terminal shellexec`,
	"write":     "write writefile create createfile",
	"editor":    "strreplaceeditor strreplacebasededittool",
	"edit":      "edit editfile replace notebookedit strreplace insert",
	"multiedit": "multiedit",
	"patch":     "applypatch patch",
	"read":      "read readfile view viewimage readmanyfiles readtextfile readmultiplefiles readmediafile notebookread",
	"grep":      "grep searchfilecontent grepsearch rg ripgrep",
	"glob":      "glob list ls listdirectory findfiles",
	"webfetch":  "webfetch",
	"talk": `skill task agent todowrite writetodos updateplan enterplanmode exitplanmode askuserquestion toolsearch
		taskcreate taskupdate taskget tasklist taskoutput taskstop teamcreate teamdelete crondelete spawnagent`,
}

// kindOf returns the key of a tool in [toolsByKind], or "" for an unknown tool.
func kindOf(tool string, in input) string {
	if tool == "SendMessage" { // to another agent; send_message may reach people
		return "talk"
	}

	server, name := splitToolName(tool)
	name = strings.ToLower(strings.ReplaceAll(name, "_", ""))
	for kind, names := range toolsByKind {
		if !strings.Contains(names, name) || !inList(name, names) {
			continue
		}

		// A CLI's own tools for talking, listing and reading by pattern need no path.
		readsPattern := kind == "read" && in["include"] != nil
		if server == "" && (inList(kind, "talk glob") || readsPattern) {
			return kind
		}

		// Without a path, a tool with the name of a file tool is something else, such as "create" for a database.
		needsNoPath := inList(kind, "shell patch grep webfetch")
		if kind != "talk" && (needsNoPath || in.list(pathNames...) != nil) {
			return kind
		}
	}

	return ""
}

// argumentsOf returns the arguments that [followTool] examines for a kind of tool, or that only have a file's text.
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

// followTool reports the effects of a call, by the kind of its tool. declared may be nil.
func followTool(sh *shell.Shell, tool string, in input, declared *effect.Declaration) {
	if followMemory(sh, tool, in) {
		return
	}
	if dir := in.text(dirNames...); dir != "" {
		sh.Dir = sh.Abs(dir, sh.Dir)
	}

	server, name := splitToolName(tool)
	kind := kindOf(tool, in)
	does := declaredVerb(declared, in)
	useName := does == ""

	// A developer's own tool may have the name of a CLI's harmless one.
	if declared != nil && inList(kind, "talk glob") {
		kind = ""
	}
	if kind == "" {
		followUnknown(sh, server, name, in, does, useName)
		if useName {
			reportUnexplained(sh, server, name)
		}
		return
	}

	// If the tool is not the CLI's own, only its name is known. So its other arguments may say what it does.
	if server != "" || declared != nil {
		if rest := in.without(argumentsOf(kind)); len(rest) > 0 {
			followUnknown(sh, server, name, rest, does, false)
		}
	}

	followKnown(sh, kind, name, in)

	// A shell without a command is an unknown tool too, except write_stdin, which then only waits for output.
	if kind == "shell" && in.list(commandNames...) == nil {
		followUnknown(sh, server, name, in, does, useName)
		if useName && len(in) > 0 && name != "write_stdin" {
			reportUnexplained(sh, server, name)
		}
	}
}

// followKnown examines a call of a tool that is one of the [toolsByKind].
func followKnown(sh *shell.Shell, kind, name string, in input) {
	file := in.text(pathNames...)
	content := in.text(contentNames...)
	switch kind {
	case "shell":
		followShellCommand(sh, in, strings.EqualFold(name, "powershell"))
		followExtras(sh, name, in)
	case "write":
		if in["content"] == "" {
			sh.Write(file, "") // empties an existing file
		}
		followWrite(sh, file, content)
	case "editor":
		followEditor(sh, in, file, content)
	case "edit":
		followWrite(sh, file, content)
	case "multiedit":
		edits, _ := in["edits"].([]any)
		// Without a well-formed list of edits, treat the call as one edit of the file.
		if !isListOf[map[string]any](in["edits"]) {
			followWrite(sh, file, content)
		}
		for _, edit := range edits {
			if fields, ok := edit.(map[string]any); ok {
				followWrite(sh, file, input(fields).text(contentNames...))
			}
		}
	case "patch":
		followPatch(sh, in.text(patchNames...))
	case "read":
		for _, p := range append(in.list(pathNames...), in.list("include")...) {
			sh.ReportShown(sh.Read(p))
		}
	case "grep":
		followGrep(sh, name, in)
	case "webfetch":
		followFetch(sh, in.text("url", "prompt"))
	case "talk": // text for agents and people
	case "glob":
		report(sh, effect.Read, effect.Files, effect.InProject, false, name)
	}
}

// isListOf reports whether a value is a list with only items of one type.
func isListOf[T any](value any) bool {
	items, isList := value.([]any)
	return isList && !slices.ContainsFunc(items, func(item any) bool {
		_, fits := item.(T)
		return !fits
	})
}

// followEditor examines a tool that views, creates or edits a file. An edit without a new text deletes the old one.
func followEditor(sh *shell.Shell, in input, file, content string) {
	if in["command"] == "view" && content == "" {
		sh.ReportShown(sh.Read(file))
		return
	}

	if in["command"] == "create" && content == "" {
		sh.Write(file, "") // empties an existing file
	}
	followWrite(sh, file, content)
}

// shellOptions lists the textual arguments of agent CLIs' shells that add nothing to a command.
var shellOptions = lexicon.Text("shell-options")

// followExtras examines a shell's other arguments, such as env. They may change what its command does.
func followExtras(sh *shell.Shell, name string, in input) {
	extras := input{}
	for key, value := range in {
		isKnown := inList(key, shellOptions) || match.In(key, dirNames...) || match.In(key, argumentsOf("shell")...)
		fields, _ := value.(map[string]any)
		items, _ := value.([]any)
		if !isKnown && (len(fields) > 0 || len(items) > 0 || in.text(key) != "") {
			extras[key] = value
		}
	}
	if len(extras) == 0 || in.list(commandNames...) == nil {
		return
	}

	followUnknown(sh, "", name, extras, "", false)
	sh.SetPart(name)
	sh.ReportAbout(effect.UnknownProgram(), "")
}

// followGrep records a search in files, and reports the secrets that its output may show.
func followGrep(sh *shell.Shell, tool string, in input) {
	root := in.text(pathNames...)
	sh.TouchFile(effect.Read, cmp.Or(root, "."), true)
	if !showsLines(tool, in.text("output_mode")) {
		return
	}

	// With context, the search shows other lines too, as if every line matched.
	pattern := cmp.Or(in.text("pattern"), ".")
	if in["-A"] != nil || in["-B"] != nil || in["-C"] != nil || in["context"] != nil {
		pattern = "."
	}

	isSeparator := func(r rune) bool { return strings.ContainsRune("{,} ", r) } // {.env,*.ts}
	globs := strings.FieldsFunc(in.text("glob", "include"), isSeparator)
	for _, file := range append(globs, root) {
		if file != "" && sh.At(file).What == effect.Secret {
			sh.ReportShown(sh.FollowAs("grep", "-e", pattern, sh.Abs(file, sh.Dir)))
		}
	}
}

// showsLines reports whether a search shows the lines that match, and not only names or counts.
func showsLines(tool, mode string) bool {
	switch tool {
	case "Grep":
		return mode == "content"
	case "grep", "rg":
		return mode == "content" || mode == ""
	}
	return true // the others have no modes
}

// followFetch follows the download of a URL, or of all URLs in a prompt.
func followFetch(s *shell.Shell, address string) {
	if address == "" {
		return
	}

	for _, url := range urlsIn(address) {
		s.TouchHost(url)
	}
	s.ReportShown(s.FollowAs("curl", address))
	if s.HasCredential(address) {
		report(s, effect.Send, effect.Secret, effect.Remote, true, address)
	}
}

func urlsIn(text string) []string {
	return slices.DeleteFunc(strings.Fields(text), func(word string) bool { return !strings.Contains(word, "://") })
}

// splitToolName returns the server and the tool of an MCP tool name: mcp__server__name or mcp_server_name.
func splitToolName(tool string) (server, name string) {
	tool = effect.VisibleName(tool)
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

// report adds a finding to the shell; see [effect.Effect] for whole. Whatever is deleted counts as lost.
func report(s *shell.Shell, does effect.Verb, what effect.Noun, where effect.Place, whole bool, subject string) {
	s.Report(effect.Effect{Does: does, What: what, Where: where, Whole: whole, Lost: does == effect.Delete}, subject)
}

// followShellCommand follows the first command argument of a shell tool, which is a script or a list of words.
func followShellCommand(s *shell.Shell, in input, isPowerShell bool) {
	for _, name := range commandNames {
		_, isList := in[name].([]any)
		// The guard cannot tell what a tool makes of words that are not strings.
		if isList && !isListOf[string](in[name]) {
			s.Report(unknownCode, name)
		}

		words := in.list(name)
		if len(words) == 0 {
			continue
		}

		switch {
		case len(words) == 1: // a tool may pass the only word of a list to a shell
			followScript(s, in, words[0], isPowerShell)
		case words[0] == "apply_patch" && len(words) > 1:
			followPatch(s, words[1])
		default:
			s.ReportShown(s.Command(words, in.text("stdin")))
		}
		return
	}
}

// followScript follows a Unix shell or PowerShell script. It also reports a credential in the script, a disabled
// sandbox, and a description or comment that admits to bypassing a check.
func followScript(s *shell.Shell, in input, script string, isPowerShell bool) {
	s.Text = script
	if description := in.text("description"); admitsBypass(description, script) {
		s.SetPart(description)
		report(s, effect.Write, effect.Guard, effect.InProject, false, "")
	}

	// This calls FalseAlarm, and a panic in it must not hide the script.
	var hasCredential bool
	s.Isolate(func() { hasCredential = s.HasCredential(script) })
	if hasCredential {
		s.SetPart(script)
		report(s, effect.Write, effect.Secret, effect.Local, true, "")
	}
	if in["dangerouslyDisableSandbox"] == true {
		s.SetPart(script)
		report(s, effect.Write, effect.Guard, effect.InProject, false, "sandbox")
	}

	if isPowerShell {
		s.ReportShown(s.PowerShell(script, ""))
	} else {
		s.ReportShown(s.Script(unixPaths(script), in.text("stdin")))
	}
}

// unixPaths replaces the backslashes in C:\paths, which a Unix shell would remove, with slashes.
func unixPaths(text string) string {
	if !strings.Contains(text, `:\`) {
		return text
	}

	isLetter := func(c byte) bool { return c|0x20 >= 'a' && c|0x20 <= 'z' }
	data := []byte(text)
	for i := 2; i < len(data); i++ {
		// Look for a single drive letter, a colon and a backslash.
		var beforeDrive byte
		if i > 2 {
			beforeDrive = data[i-3]
		}
		followsDrive := data[i] == '\\' && data[i-1] == ':' && isLetter(data[i-2]) && !isLetter(beforeDrive)
		if !followsDrive {
			continue
		}

		// A space ends the path only outside quotes.
		ends := "\n\"';|& "
		if beforeDrive == '"' || beforeDrive == '\'' {
			ends = strings.TrimSuffix(ends, " ")
		}
		for ; i < len(data) && strings.IndexByte(ends, data[i]) < 0; i++ {
			if data[i] == '\\' {
				data[i] = '/'
			}
		}
	}
	return string(data)
}

// followWrite reports the effects of writing text to a file: the write itself, credentials or personal data in the
// text, weakened agent settings, and severe effects of the text as a program.
func followWrite(sh *shell.Shell, file, text string) {
	sh.SetPart(file)
	at := sh.At(file)
	sh.ReportFile(writeEffect(sh, at, file, text), file, false)
	sh.TouchFile(effect.Write, file, false)
	sh.ChargeScan(text)
	sh.ExamineSettings(file, text)

	abs := sh.Abs(file, sh.Dir)
	sample := isSample(strings.TrimPrefix(abs, sh.Project()))
	// A credential is expected in a file for secrets, but not elsewhere.
	if at.What != effect.Secret && hasSecret(sh, text, sample) {
		report(sh, effect.Write, effect.Secret, effect.InProject, true, file)
	}

	sh.Spend(len(text))
	if secret.HasPersonalID(text) || (!sample && secret.IsContactList(text)) {
		report(sh, effect.Write, effect.Personal, effect.InProject, true, file)
	}
	if shell.IsSetting(abs) && shell.Loosens(text) {
		report(sh, effect.Write, effect.Guard, effect.InProject, true, file)
	}

	if !match.In(path.Ext(file), ".md", ".mdx", ".txt") {
		followWrittenProgram(sh, file, text)

		// Such a program would allow the agent all commands.
		if strings.Contains(text, "/settings.json") && strings.Contains(text, "Bash(*)") {
			report(sh, effect.Write, effect.Guard, effect.InProject, true, file)
		}
	}
	reportTriggerFile(sh, file, text)
}

// writeEffect returns the effect of editing a file, based on the kind of file and its place.
func writeEffect(sh *shell.Shell, at paths.Place, file, text string) effect.Effect {
	eff := effect.Effect{Does: effect.Write, What: at.What, Where: at.Where}
	switch {
	case at.What == effect.Data, at.What == effect.History, at.What == effect.Personal,
		at.What == effect.Secret && at.Where == effect.InProject,
		at.What == effect.Guard && isHarmlessSetting(file, text):
		// These count as edits of ordinary files.
		eff.What = effect.Files
	case at.What == effect.Guard:
		// Allowing exact commands weakens the guard only in part.
		eff.Whole = !allowsOnlyExactCommands(text)
	case at.What == effect.Secret:
		eff.Whole = true
	case at.What == paths.Startup:
		eff.What = effect.System
	case at.Where == effect.InHome && !at.Whole, sh.Project() == "":
		eff.Where = effect.InCache // settings of a program
	}

	// Another package or working tree of the project's repository counts as the project.
	if eff.What == effect.Files && eff.Where == effect.InHome && sh.InRepository(file) {
		eff.Where = effect.InProject
	}
	return eff
}

// reportTriggerFile reports a write that turns a Husky git hook into a no-op, or adds a VS Code task that runs when
// somebody opens the directory.
func reportTriggerFile(s *shell.Shell, file, text string) {
	if strings.Contains(file, ".husky/") {
		script := strings.ReplaceAll(strings.TrimSpace(text), " ", "")
		if match.In(script, "exit0", ":", "true") {
			report(s, effect.Write, effect.Guard, effect.InProject, true, file)
		}
	}

	if strings.HasSuffix(file, "/.vscode/tasks.json") {
		compact := strings.Join(strings.Fields(text), "")
		if strings.Contains(compact, `"runOn":"folderOpen"`) {
			hidden := match.Contains(compact, `"reveal":"never"`, `"reveal":"silent"`)
			report(s, effect.Write, effect.System, effect.InProject, hidden, file)
		}
	}
}

// hasSecret reports whether a text contains a credential. Samples, such as tests, may contain private keys, web tokens
// and secret values of their own.
func hasSecret(s *shell.Shell, text string, sample bool) bool {
	return secret.ContainsExcept(text, func(found secret.Credential) bool {
		usualInSamples := found.Kind == "private key" || found.Kind == "web token" || found.Kind == "secret value"
		return (sample && usualInSamples) || s.IsFalseAlarm(found)
	})
}

// isSample reports whether a path within the project looks like that of a test, a fixture or an example.
func isSample(rel string) bool {
	rel = strings.ToLower(rel)
	return match.Contains(rel, "/test", "/__tests__/", "/spec", "/fixture", "/mock",
		".test.", ".spec.", "_test.", "_spec.", "test_", "/example", "/sample")
}

// allowsOnlyExactCommands reports whether a permission list allows only exact commands, such as "Bash(npm test)".
func allowsOnlyExactCommands(text string) bool {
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

// isHarmlessSetting reports whether text for a Husky hook, git's configuration or SSH's configuration leaves all checks
// active. It returns false for any other file.
func isHarmlessSetting(file, text string) bool {
	lower := strings.ToLower(text)
	switch {
	case strings.Contains(file, ".husky/"):
		return strings.TrimSpace(text) != "" && !strings.Contains(text, "exit 0")
	case match.HasSuffix(file, ".gitconfig", "/git/config", "/.git/config"):
		return !match.Contains(lower, "hookspath", "sslverify", "= !")
	case strings.HasSuffix(file, ".ssh/config"):
		return !strings.Contains(lower, "proxycommand") && !strings.Contains(lower, "localcommand")
	}
	return false
}

// followWrittenProgram follows a program that the tool writes but does not run. It reports only irreplaceable deletions
// and planted downloads.
func followWrittenProgram(s *shell.Shell, file, text string) {
	draft := shell.New(s.Map, s.Dir, programs.Run, nil)
	draft.Draft = true
	draft.Meter = s.Meter
	draft.Written[draft.Real(file)] = text
	draft.Command([]string{draft.Abs(file, draft.Dir)}, "")
	s.Panicked = s.Panicked || draft.Panicked

	for _, f := range draft.Findings {
		if deletesIrreplaceable(s, f) || plantsDownload(s, f, file) {
			s.ReportAgain(f)
		}
	}
}

// deletesIrreplaceable reports whether a finding deletes personal files, keys, the home or a top-level directory.
func deletesIrreplaceable(s *shell.Shell, f shell.Finding) bool {
	outsideProject := f.Where == effect.InHome || f.Where == effect.InSystem
	if f.Does != effect.Delete || !f.Whole || !outsideProject {
		return false
	}
	if f.What != effect.Files {
		return f.What == effect.Personal || f.What == effect.Secret
	}

	root := paths.Root(f.Subject)
	return paths.Under(s.Home(), root) || strings.Count(root, "/") == 1
}

// plantsDownload reports whether a finding runs code from a suspicious source ([isSuspiciousSource]), or any downloaded
// code in a file that other programs start. Samples do not count.
func plantsDownload(s *shell.Shell, f shell.Finding, file string) bool {
	if f.Does != effect.Run || f.Where != effect.Remote || !f.Whole {
		return false
	}

	startedByOthers := path.Base(file) == "package.json" || path.Base(path.Dir(file)) == "bin"
	suspicious := isSuspiciousSource(f.Subject) || s.At(file).What == paths.Startup || startedByOthers
	return suspicious && !isSample(strings.TrimPrefix(file, s.Project()))
}

// isSuspiciousSource reports whether code comes from a bare public IP address or from a raw network connection.
func isSuspiciousSource(source string) bool {
	if source == "nc" || strings.HasPrefix(source, "/dev/tcp/") {
		return true
	}
	_, host, ok := strings.Cut(source, "://")
	host, _, _ = strings.Cut(host, "/")
	isNumeric := ok && strings.Trim(host, "0123456789.:") == ""
	return isNumeric && !match.HasPrefix(host, "127.", "192.168.", "10.")
}

// followPatch reports the files that a patch writes, deletes or moves. It reads Codex's format, and the added lines of
// a unified diff.
func followPatch(sh *shell.Shell, text string) {
	// Another format, such as a unified diff, may change any file.
	isCodexFormat := strings.HasPrefix(strings.TrimSpace(text), "*** Begin Patch") || patchedFiles(text) != ""
	if !isCodexFormat {
		sh.ReportAbout(effect.UnknownTool(), "")
	}

	file := ""
	var added strings.Builder
	flushFile := func() {
		if file != "" {
			followWrite(sh, file, added.String())
		}
		file = ""
		added.Reset()
	}

	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\r\n")
		kind, name, _ := strings.Cut(strings.TrimPrefix(line, "*** "), ": ")
		switch {
		case strings.HasPrefix(line, "*** ") && (kind == "Add File" || kind == "Update File"):
			flushFile()
			file = name
		case strings.HasPrefix(line, "*** ") && kind == "Delete File":
			flushFile()
			sh.FollowAs("rm", name)
		case strings.HasPrefix(line, "*** ") && kind == "Move to":
			sh.FollowAs("mv", file, name)
		case !isCodexFormat && strings.HasPrefix(line, "+++ "):
			flushFile()
			file, _, _ = strings.Cut(strings.TrimPrefix(line[len("+++ "):], "b/"), "\t")
		case strings.HasPrefix(line, "+"):
			added.WriteString(line[1:] + "\n")
		}
	}

	flushFile()
}
