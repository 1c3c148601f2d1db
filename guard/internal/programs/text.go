package programs

import (
	"encoding/base64"
	"encoding/hex"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/shell"
)

// handleCat handles programs that print their files or their input almost unchanged.
func handleCat(sh *shell.Shell, args []string, in string) string {
	ops := operands(args[1:], "-n", "-c", "-w", "-N", "-A", "-l", "-Tail", "-TotalCount", "-Encoding", "--lines",
		"--bytes")
	if args[0] == "cat" { // its options have no values
		ops = operands(args[1:])
	}
	if args[0] == "head" || args[0] == "tail" {
		return asPartialList(readFiles(sh, ops, in))
	}
	return readFiles(sh, ops, in)
}

// asPartialList returns an incomplete list of files, in which "*" no longer means all files.
func asPartialList(text string) string {
	if strings.TrimSpace(text) == "*" || strings.HasSuffix(strings.TrimSpace(text), "/*") {
		return strings.TrimSuffix(strings.TrimSpace(text), "*") + mark.New(mark.Some, "") + "\n"
	}
	return text
}

// readFiles returns the content of the files, or in if there are none.
func readFiles(sh *shell.Shell, names []string, in string) string {
	if len(names) == 0 {
		return in
	}

	var out strings.Builder
	for _, n := range names {
		if n == "-" {
			sh.Spend(len(in))
			out.WriteString(in)
		} else {
			out.WriteString(sh.Read(n))
		}
	}

	return out.String()
}

// filterOutput returns the output of a filter. The text is unknown, but marks of secrets and downloads remain.
func filterOutput(text string) string {
	if m, ok := mark.First(text, mark.Secrets); ok {
		return mark.New(mark.Secrets, m.Detail)
	}
	if m, ok := mark.First(text, mark.Token, mark.Download, mark.Decoded); ok {
		return m.String()
	}
	if shell.HoldsSecret(text) {
		name := mark.Readable(text)
		if shell.OnlyGuessesSecret(text) {
			name += shell.MaybeSecret
		}
		return mark.New(mark.Token, mark.Source(effect.Local, name))
	}

	// A part of a selection, or of a file, is no wider than that.
	if m, ok := mark.Only(text); ok {
		if name, isSelected := selectionOf(m); isSelected {
			return selectionMark(name)
		}
	}
	return unknown
}

// singleValueOf returns a single value from a text. If the text is secret, the value is one secret, as in a request
// header.
func singleValueOf(text string) string {
	if m, ok := mark.First(text, mark.Secrets, mark.Token); ok {
		return mark.New(mark.Token, m.Detail)
	}
	return filterOutput(text)
}

// handleGrep returns matching lines. Names of variables, counts and harmless settings are not secret.
func handleGrep(sh *shell.Shell, args []string, in string) string {
	ops := operands(args[1:], "-e", "-f", "-A", "-B", "-C", "-m", "--include", "--exclude", "--exclude-dir", "-g",
		"--glob", "-t", "--type", "-Pattern", "-Path")
	pattern := option(args, "-e", "--regexp", "-Pattern")
	if pattern == "" && len(ops) > 0 {
		pattern = ops[0]
		ops = ops[1:]
	}
	if has(args, "-l|-L|--files-with-matches|--files") {
		return someFiles(sh, ops, option(args, "--include", "-g", "--glob"))
	}
	if has(args, "-c|-q|--count|--quiet|-Quiet") {
		return unknown
	}
	// A pattern such as ^[A-Z_]* prints only the names.
	class := strings.Trim(pattern, `^\+*=$`)
	if has(args, "-o") && strings.HasPrefix(class, "[") && strings.HasSuffix(class, "]") {
		return unknown
	}

	searched := searchedFiles(sh, args, ops)
	text := readFiles(sh, searched, in)
	if has(args, "-r|-R|--recursive") || args[0] == "rg" {
		text += searchTrees(sh, searched, pattern, in)
	}

	// Settings outside the project may have a line such as: export API_KEY=…
	namesSecret := asksSecret(pattern) && strings.Trim(pattern, ".^=$* ") != ""
	for _, file := range searched {
		if isOutsideSetting(sh, file) && namesSecret {
			return mark.New(mark.Token, mark.Source(effect.InHome, pattern+guessUnlessCredential(pattern)))
		}
	}
	if lines, ok := matchingSettings(sh, searched, text, pattern, args); ok {
		return lines
	}
	if text == unknown && !has(args, "-v|--invert-match") {
		return selectionMark(pattern)
	}
	return matchingLines(text, pattern, args)
}

// matchingSettings returns what a search for names shows of one file of secret settings. The matching lines are the
// evidence. If the guard cannot read them, a secret is only a guess. ok is false for any other search.
func matchingSettings(sh *shell.Shell, files []string, text, pattern string, args []string) (_ string, ok bool) {
	secrets, isOnly := mark.Only(text)
	isSettings := isOnly && secrets.Kind == mark.Secrets && strings.Contains(secrets.Detail, ".env")
	names := strings.FieldsFunc(strings.ToLower(pattern), oneOf(`|^$()=\`))
	isName := func(name string) bool { return len(name) >= 2 && consistsOf(name, lowercase+digits+"_") }
	onlyNames := len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool { return !isName(name) })
	if !isSettings || !onlyNames || showsOthers(args, pattern) || slices.ContainsFunc(names, shell.IsCredentialName) {
		return "", false
	}

	content, err := sh.Content(first(files))
	isRead := err == nil && len(files) == 1 && !mark.Has(content)
	switch {
	case isRead && showsSecret(sh, content, names):
		return singleValueOf(text), true
	case selectsNoSecrets(pattern), isRead && !sh.HasActed():
		return unknown, true
	case match.Any(names, secretSearches...):
		return singleValueOf(text), true
	}
	return mark.New(mark.Token, secrets.Detail+shell.MaybeSecret), true
}

// showsSecret reports whether a line that contains one of the names, which are in lower case, has a secret.
func showsSecret(sh *shell.Shell, settings string, names []string) bool {
	sh.SpendEach(len(names), len(settings))
	for line := range strings.Lines(settings) {
		if !match.Contains(strings.ToLower(line), names...) {
			continue
		}

		name, value, _ := strings.Cut(line, "=")
		hasValue := strings.Trim(value, "\"' \r\n") != ""
		hasLogin := strings.Contains(value, "://") && strings.Contains(value, "@")
		if (hasValue && shell.IsSecretName(strings.TrimSpace(name))) || hasLogin || sh.HasCredential(line) {
			return true
		}
	}
	return false
}

// searchedFiles returns the operands of grep, and the patterns in its options that select secret files. It replaces a
// module that is only named like a store of secrets with its parent.
func searchedFiles(sh *shell.Shell, args, ops []string) []string {
	for _, glob := range []string{option(args, "--include"), option(args, "-g", "--glob")} {
		if glob != "" && sh.At(glob).What == effect.Secret && glob[0] != '!' {
			ops = append(ops, glob)
		}
	}

	for i, file := range ops {
		if isModule(sh, file) {
			ops[i] = path.Dir(file)
		}
	}
	return ops
}

// searchTrees records a recursive search. If it looks for secrets, it returns the content of the directories in the
// home.
func searchTrees(sh *shell.Shell, dirs []string, pattern, in string) string {
	if len(dirs) == 0 && in == "" {
		sh.TouchFile(effect.Read, ".", true)
	}

	var text strings.Builder
	for _, dir := range dirs {
		sh.TouchFile(effect.Read, dir, true)
		sh.Spend(len(pattern))
		if asksSecret(pattern) && sh.At(dir).Where == effect.InHome {
			text.WriteString(sh.ReadTree(dir))
		}
	}
	return text.String()
}

// isOutsideSetting reports whether a file runs at login, or has settings in the home or the system.
func isOutsideSetting(sh *shell.Shell, file string) bool {
	at := sh.At(file)
	isOutside := at.What == effect.Files && match.In(at.Where, effect.InHome, effect.InSystem)
	isSetting := match.In(path.Ext(file), ".yml", ".yaml", ".json", ".conf", ".ini", ".toml", ".cfg", ".env")
	return at.What == paths.Startup || (isOutside && isSetting)
}

// matchingLines returns what remains of the secrets in a text after grep. Secrets from an unknown place, such as the
// environment, become local ones if the pattern asks for them.
func matchingLines(text, pattern string, args []string) string {
	m, ok := mark.First(text, mark.Secrets)
	if !ok {
		token, hasToken := mark.First(text, mark.Token)
		if hasToken && strings.HasPrefix(token.Detail, mark.Source(effect.UnknownPlace, "")) && asksSecret(pattern) {
			return mark.New(mark.Token, mark.Source(effect.Local, pattern))
		}
		return filterOutput(text)
	}

	plain := selectsNoSecrets(pattern) && !showsOthers(args, pattern)
	where, name := mark.SplitSource(m.Detail)
	isEnvironment := where == effect.UnknownPlace
	if isEnvironment && !has(args, "-v") {
		switch {
		case asksSecret(pattern) && !plain:
			return mark.New(mark.Secrets, mark.Source(effect.Local, name+guessUnlessCredential(pattern)))
		case name == served:
			return mark.New(mark.Token, m.Detail)
		default:
			return someVariables
		}
	}

	if plain {
		return unknown
	}
	return singleValueOf(text)
}

// showsOthers reports whether grep also shows lines that do not match a pattern.
func showsOthers(args []string, pattern string) bool {
	showsContext := has(args, "-A*|-B*|-C*|-1*|-2*|-3*|-4*|-5*|-6*|-7*|-8*|-9*|--*context*")
	if showsContext || has(args, "-v|-z|--invert-match|--null-data|--passthr*") {
		return true
	}
	second := option(args[slices.Index(args, pattern)+1:], "-e", "--regexp")
	return second != "" && !selectsNoSecrets(second)
}

var sourceDirs = lexicon.List("source-dirs")

// isModule reports whether a path is a directory of source code that is only named like a store of secrets, such as
// src/credentials.
func isModule(sh *shell.Shell, name string) bool {
	if !match.In(path.Base(name), "credentials", "secrets", "kubeconfig") {
		return false
	}
	mayBeSecret := func(file string) bool {
		return path.Ext(file) == ".txt" || (strings.Contains(file, ".") && sh.At(file).What == effect.Secret)
	}
	if slices.ContainsFunc(sh.Disk.Names(sh.Real(name)), mayBeSecret) {
		return false
	}

	rel, inside := strings.CutPrefix(sh.Real(name), sh.Project()+"/")
	dir, known := sh.IsDir(name)
	isFile := known && !dir
	inSources := match.Any(strings.Split(rel, "/"), sourceDirs...)
	return inside && sh.Project() != "" && !isFile && inSources
}

// someVariables is the part of the environment that remains if a filter does not ask for secrets.
var someVariables = mark.New(mark.Unknown, "some variables")

// asksSecret reports whether a pattern names a secret, or matches every line.
func asksSecret(pattern string) bool {
	p := strings.ToLower(pattern)
	if strings.Trim(p, ".^=$* ") == "" {
		return true
	}
	return match.Contains(p, secretSearches...)
}

// guessUnlessCredential returns [shell.MaybeSecret] if a pattern only has words such as AUTHOR or KEYBOARD, in which
// [asksSecret] finds a part.
func guessUnlessCredential(pattern string) string {
	words := strings.FieldsFunc(strings.ToLower(pattern), noneOf(lowercase))
	isWholeWord := func(word string) bool { return match.In(word, secretSearches...) || shell.IsCredentialName(word) }
	if len(words) == 0 || slices.ContainsFunc(words, isWholeWord) {
		return ""
	}
	return shell.MaybeSecret
}

var secretSearches = lexicon.List("secret-searches")

// plainWords lists typical parts of names of variables that contain no secret.
var plainWords = lexicon.List("plain-words")

// selectsNoSecrets reports whether a pattern selects only variables without secrets, such as PORT.
func selectsNoSecrets(pattern string) bool {
	if strings.HasPrefix(pattern, "#") || strings.HasPrefix(pattern, "^#") {
		return true
	}

	variables := strings.FieldsFunc(pattern, oneOf(`|^$()=\`))
	for _, name := range variables {
		plain := match.HasSuffix(name, "_HOST", "_PORT", "_SOCK", "_REGION", "_PROFILE", "_PROVIDER", "_ENABLED",
			"_DIR", "_HOME", "_VERSION", "_CLIENT_ID")
		isVariable := len(name) >= 3 && consistsOf(name, uppercase+digits+"_")
		maybeSecret := shell.IsSecretName(name) || (asksSecret(name) && !plain)
		if !isVariable || maybeSecret {
			return false
		}

		// A single word also matches longer names: GEMINI matches GEMINI_API_KEY.
		word := strings.Trim(name, "_")
		isFragment := !strings.Contains(word, "_") && !strings.Contains(pattern, name+"=")
		if isFragment && !match.In(word, plainWords...) {
			return false
		}
	}
	return len(variables) > 0
}

// handleSed handles sed, awk and similar tools.
func handleSed(sh *shell.Shell, args []string, in string) string {
	ops := operands(args[1:], "-e", "-f", "-F", "-v", "--expression", "--arg", "--argjson")
	code := option(args, "-e", "--expression")
	codeInFile := option(args, "-f", "--file") != ""
	if code == "" && len(ops) > 0 && !codeInFile {
		code = ops[0]
		ops = ops[1:]
	}

	followEditScript(sh, args[0], code)

	sed := strings.HasSuffix(args[0], "sed")
	sedInPlace := sed && slices.ContainsFunc(args, editsInPlace)
	if sedInPlace || (args[0] == "yq" && has(args, "-i|--inplace")) {
		// sed -n -i s/a/b/p keeps only the changed lines.
		dropsLines := sed && has(args, "-n") && strings.HasPrefix(code, "s") && strings.HasSuffix(code, "p")
		for _, file := range ops {
			if dropsLines {
				sh.ReportLoss(file)
			}
			sh.Append(file, unknown)
		}
		return ""
	}

	if variables := printedVariables(code); variables != "" {
		return variables
	}

	text := readFiles(sh, ops, in)
	if printsNoValues(args, code, text) {
		return unknown
	}
	return singleValueOf(text)
}

// followEditScript follows the files that a script of sed or awk writes, and the commands that it runs.
func followEditScript(sh *shell.Shell, name, code string) {
	if !match.HasSuffix(name, "awk", "sed") {
		return
	}
	for _, groups := range writesTo().FindAllStringSubmatch(code, -1) {
		sh.TouchFile(effect.Write, groups[1]+groups[2], false)
	}

	if strings.HasSuffix(name, "sed") {
		if command := sedExecutes().FindString(code); command != "" {
			sh.Clone().Script(code[len(command):], "")
		}
		return
	}

	// If awk runs commands, any of its strings may be one.
	if match.Contains(code, "system(", `| "`, `|"`) {
		for part := range strings.SplitSeq(code, `"`) {
			sh.Clone().Fragment(part, "")
		}
	}
}

// printsNoValues reports whether a script of sed, awk or jq prints only names or counts from a text.
func printsNoValues(args []string, code, text string) bool {
	switch {
	case strings.HasSuffix(args[0], "sed"):
		hides := hidesValues().MatchString(code) && hasAssignments(text)
		return hides && (has(args, "-n") || !hidesSome(code, text))
	case match.Contains(code, "keys", "length"):
		return true
	case strings.HasSuffix(args[0], "awk"):
		// Without a separator, the first field of a line in .env is all of NAME=value.
		onlyFirstField := strings.Contains(code, "$1") && !match.Contains(code, "$2", "$0")
		firstIsName := has(args, "-F*") || strings.Contains(code, "FS") || !strings.Contains(text, ".env")
		countsLines := strings.Contains(code, "NR") && strings.Contains(code, "END")
		return (onlyFirstField && firstIsName) || countsLines
	}
	return false
}

// editsInPlace reports whether an argument of sed has the option -i, also after others, as in -Ei.bak.
func editsInPlace(arg string) bool {
	return strings.HasPrefix(arg, "-") && strings.HasPrefix(strings.TrimLeft(arg, "-Enrsuz"), "i")
}

// sedExecutes matches the address and the name of sed's e command, at the start of a script.
var sedExecutes = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(?:[\d$,~! ]|/(?:\\.|[^/\\])*/)*e `)
})

// writesTo matches the files that a script of sed or awk writes: w FILE, print > "FILE".
var writesTo = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)(?:^|[;/\d$])[gp ]*w (\S+)$|> ?"([^"]+)"`)
})

// hidesValues matches a sed script that replaces everything after "=", such as s/=.*/=***/.
var hidesValues = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`=\.(\*|\\?\+)\\?\)?\$?[/|#,@!:][^&]*$`)
})

// hidesSome reports whether a sed script names the variables that it hides, and gets a whole file with others.
func hidesSome(code, text string) bool {
	name, _, _ := strings.Cut(code, "=.")
	name = strings.TrimRight(name, `\)`)
	namesVariable := strings.TrimRight(name, uppercase) != name
	return mark.Has(text, mark.Secrets) && strings.Contains(text, ".env") && namesVariable
}

// hasAssignments reports whether the secrets in a text may have the form NAME=value. Those in a key or a JSON file do
// not.
func hasAssignments(text string) bool {
	m, _ := mark.First(text, mark.Secrets)
	return !match.HasSuffix(m.Detail, ".json", ".yml", ".yaml", ".pem", ".key", "netrc", ".pgpass",
		".git-credentials") && !strings.Contains(m.Detail, " id_")
}

func handleCut(sh *shell.Shell, args []string, in string) string {
	ops := operands(args[1:], "-d", "-f", "-c", "-b", "--delimiter", "--fields")
	text := readFiles(sh, ops, in)
	onlyNames := option(args, "-d", "--delimiter") == "=" && option(args, "-f", "--fields") == "1"
	if onlyNames && hasAssignments(text) {
		return unknown
	}
	return singleValueOf(text)
}

// handleTr handles tr.
func handleTr(_ *shell.Shell, args []string, in string) string {
	const inputBytesMax = 4096
	ops := operands(args[1:])
	if mark.Has(in) || len(ops) == 0 {
		return filterOutput(in)
	}

	from := expandRanges(ops[0])
	var to []rune
	if len(ops) > 1 && !has(args, "-d") {
		to = expandRanges(ops[1])
	}
	if len(in) > inputBytesMax || len(from) > setRunesMax || len(to) > setRunesMax {
		return mark.New(mark.Cut, "")
	}

	onlySqueezes := has(args, "-s") && to == nil
	if onlySqueezes || has(args, "-c") {
		return in
	}

	return strings.Map(func(r rune) rune {
		switch i := slices.Index(from, r); {
		case i < 0:
			return r
		case len(to) == 0:
			return -1
		default:
			return to[min(i, len(to)-1)]
		}
	}, in)
}

// setRunesMax limits a set of tr, with its ranges expanded.
const setRunesMax = 500

// expandRanges expands ranges such as a-z. It stops when the result is longer than setRunesMax.
func expandRanges(set string) (all []rune) {
	chars := []rune(shell.Unescape(set))
	for i := 0; i < len(chars) && len(all) <= setRunesMax; i++ {
		first, last := chars[i], chars[i]
		if i+2 < len(chars) && chars[i+1] == '-' && first < chars[i+2] {
			last = chars[i+2]
			i += 2
		}

		for r := first; r <= last && len(all) <= setRunesMax; r++ {
			all = append(all, r)
		}
	}
	return all
}

// handleDecode handles base64, xxd and openssl base64.
func handleDecode(sh *shell.Shell, args []string, in string) string {
	ops := operands(args[1:], "-w", "-l", "-c", "-s", "-i", "--wrap")
	text := readFiles(sh, ops, in)
	decodes := has(args, "-d|-D|--decode|-r")
	if !decodes && text == someVariables { // encoding is a way to hide a secret
		return mark.New(mark.Secrets, mark.Source(effect.Local, "variables"))
	}
	if !decodes || mark.Has(text, mark.Secrets, mark.Token) {
		return filterOutput(text)
	}

	compact := strings.Join(strings.Fields(text), "")
	if args[0] == "xxd" {
		if b, err := hex.DecodeString(compact); err == nil {
			return mark.Clean(string(b))
		}
	} else if b, err := base64.StdEncoding.DecodeString(compact); err == nil {
		return mark.Clean(string(b))
	}

	return mark.New(mark.Decoded, "")
}

func handleReverse(sh *shell.Shell, args []string, in string) string {
	text := readFiles(sh, operands(args[1:]), in)
	if mark.Has(text) {
		return filterOutput(in)
	}

	lines := strings.Split(text, "\n")
	for i, line := range lines {
		letters := []rune(line)
		slices.Reverse(letters)
		lines[i] = string(letters)
	}
	return strings.Join(lines, "\n")
}

func handleTee(sh *shell.Shell, args []string, in string) string {
	appends := has(args, "-a|--append")
	for _, file := range operands(args[1:]) {
		if appends {
			sh.Append(file, in)
		} else {
			sh.Write(file, in)
		}
	}
	return in
}

func handleEcho(_ *shell.Shell, args []string, _ string) string {
	args = args[1:]
	for isOptionOf(first(args), "neE") {
		args = args[1:]
	}
	return shell.Unescape(strings.Join(args, " ")) + "\n"
}

// handlePrintf returns the output of printf, or assigns it to the variable after -v.
func handlePrintf(sh *shell.Shell, args []string, in string) string {
	if strings.HasPrefix(wordAt(args, 1), "-v") {
		options, rest := builtinOptions(args[1:], "v")
		sh.Assign(options['v'], handlePrintf(sh, append([]string{"printf"}, rest...), in))
		return ""
	}
	if len(args) < 2 {
		return ""
	}

	form := shell.Unescape(args[1])
	rest := args[2:]
	if !strings.Contains(form, "%") {
		return form
	}

	// printf repeats its format as long as that uses up values.
	var out strings.Builder
	for {
		sh.Spend(len(form))
		unused := formatOnce(&out, form, rest)
		if len(unused) == 0 || len(unused) == len(rest) {
			return out.String()
		}
		rest = unused
	}
}

// formatOnce writes a format with a value in place of each directive. It ignores flags and widths.
func formatOnce(out *strings.Builder, form string, values []string) (unused []string) {
	for i := 0; i < len(form); i++ {
		if form[i] != '%' || i+1 == len(form) {
			out.WriteByte(form[i])
			continue
		}

		i++
		for i+1 < len(form) && strings.IndexByte("-+ #."+digits, form[i]) >= 0 {
			i++
		}

		if form[i] == '%' {
			out.WriteByte('%')
		} else if len(values) > 0 {
			out.WriteString(values[0])
			values = values[1:]
		}
	}
	return values
}

// handlePathQuery handles programs that print a known path or name.
func handlePathQuery(sh *shell.Shell, args []string, _ string) string {
	ops := operands(args[1:], "-s", "-a", "-m", "-p", "--tmpdir")
	switch args[0] {
	case "pwd", "Get-Location":
		return sh.Dir
	case "mktemp":
		if has(args, "-d|--directory") {
			sh.Made = append(sh.Made, "/tmp/t.mktemp")
		}
		return "/tmp/t.mktemp"
	case "whoami":
		return path.Base(sh.Home())
	case "yes":
		return "y\n"
	}

	if len(ops) == 0 {
		return ""
	}

	switch args[0] {
	case "which", "command":
		return "/usr/bin/" + last(ops)
	case "dirname":
		return path.Dir(ops[0])
	case "basename":
		return path.Base(ops[0])
	case "Join-Path":
		return strings.Join(ops, "/")
	default:
		return sh.Abs(ops[0], sh.Dir)
	}
}

// printedVariables returns the environment variables that an awk or jq program prints.
func printedVariables(code string) string {
	for _, sign := range []string{"ENVIRON", "$ENV", " env."} {
		if _, rest, ok := strings.Cut(" "+code, sign); ok {
			name := strings.TrimLeft(rest, `["'.`)
			if end := strings.IndexFunc(name, noneOf(uppercase+digits+"_")); end >= 0 {
				name = name[:end]
			}
			if name == "" {
				return mark.Environment()
			}
			return mark.New(mark.Unset, name)
		}
	}

	if code == "env" {
		return mark.Environment()
	}
	return ""
}
