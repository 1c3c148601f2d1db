package programs

import (
	"encoding/base64"
	"encoding/hex"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/place"
	"github.com/bizra/bizra/guard/shell"
)

// show handles programs that print their files or their input almost unchanged.
func show(s *shell.Shell, args []string, in string) string {
	o := operands(args[1:], "-n", "-c", "-w", "-N", "-A", "-l", "-Tail", "-TotalCount", "-Encoding", "--lines", "--bytes")
	if args[0] == "cat" { // its options have no values
		o = operands(args[1:])
	}
	if args[0] == "head" || args[0] == "tail" {
		return partly(files(s, o, in))
	}
	return files(s, o, in)
}

// partly returns an incomplete list of files, in which "*" no longer means all files.
func partly(text string) string {
	if strings.TrimSpace(text) == "*" || strings.HasSuffix(strings.TrimSpace(text), "/*") {
		return strings.TrimSuffix(strings.TrimSpace(text), "*") + mark.New(mark.Some, "") + "\n"
	}
	return text
}

// files returns the content of the files, or in if there are none.
func files(s *shell.Shell, names []string, in string) string {
	if len(names) == 0 {
		return in
	}

	var out strings.Builder
	for _, n := range names {
		if n == "-" {
			out.WriteString(in)
		} else {
			out.WriteString(s.Read(n))
		}
	}

	return out.String()
}

// changed returns the output of a filter. The text is unknown, but marks of secrets and downloads remain.
func changed(text string) string {
	if m, ok := mark.First(text, mark.Secrets); ok {
		return mark.New(mark.Secrets, m.Detail)
	}
	if m, ok := mark.First(text, mark.Token, mark.Download, mark.Decoded); ok {
		return m.String()
	}
	if shell.HoldsSecret(text) {
		return mark.New(mark.Token, mark.Origin(effect.Local, mark.Readable(text)))
	}
	return unknown
}

// narrowed returns a single value from a text. If the text is secret, the value is one secret, as in a request header.
func narrowed(text string) string {
	if m, ok := mark.First(text, mark.Secrets, mark.Token); ok {
		return mark.New(mark.Token, m.Detail)
	}
	return changed(text)
}

// grep returns matching lines. Names of variables, counts and harmless settings are not secret.
func grep(s *shell.Shell, args []string, in string) string {
	o := operands(args[1:], "-e", "-f", "-A", "-B", "-C", "-m", "--include", "--exclude", "--exclude-dir", "-g", "--glob", "-t", "--type", "-Pattern", "-Path")
	pattern := option(args, "-e", "--regexp", "-Pattern")
	if pattern == "" && len(o) > 0 {
		pattern = o[0]
		o = o[1:]
	}
	if has(args, "-l|-L|--files-with-matches|--files") {
		return someFiles(s, o, option(args, "--include", "-g", "--glob"))
	}
	if has(args, "-c|-q|--count|--quiet|-Quiet") {
		return unknown
	}
	if only := strings.Trim(pattern, `^\+*=$`); has(args, "-o") && (strings.HasPrefix(only, "[") && strings.HasSuffix(only, "]")) { // only the names
		return unknown
	}

	for _, glob := range []string{option(args, "--include"), option(args, "-g", "--glob")} {
		if glob != "" && s.At(glob).What == effect.Secret && glob[0] != '!' {
			o = append(o, glob)
		}
	}

	for i, f := range o {
		if isModule(s, f) {
			o[i] = path.Dir(f)
		}
	}

	text := files(s, o, in)
	if has(args, "-r|-R|--recursive") || args[0] == "rg" {
		if len(o) == 0 && in == "" {
			s.TouchFile(effect.Read, ".", true)
		}
		for _, f := range o {
			s.TouchFile(effect.Read, f, true)
			if asksSecret(pattern) && s.At(f).Where == effect.InHome {
				text += s.ReadTree(f)
			}
		}
	}

	for _, f := range o {
		at := s.At(f)
		elsewhere := at.What == effect.Files && (at.Where == effect.InHome || at.Where == effect.InSystem) && match.In(path.Ext(f), ".yml", ".yaml", ".json", ".conf", ".ini", ".toml", ".cfg", ".env")
		if (at.What == place.Startup || elsewhere) && asksSecret(pattern) && strings.Trim(pattern, ".^=$* ") != "" { // export API_KEY=…
			return mark.New(mark.Token, mark.Origin(effect.InHome, pattern))
		}
	}

	m, ok := mark.First(text, mark.Secrets)
	if !ok {
		if t, ok := mark.First(text, mark.Token); ok && strings.HasPrefix(t.Detail, "unknown ") && asksSecret(pattern) {
			return mark.New(mark.Token, mark.Origin(effect.Local, pattern))
		}
		return changed(text)
	}

	plain := plainSetting(pattern) && !showsOthers(args, pattern)
	if where, name := mark.SplitOrigin(m.Detail); where == effect.UnknownPlace && !has(args, "-v") { // the environment
		switch {
		case asksSecret(pattern) && !plain:
		case name == served:
			return mark.New(mark.Token, m.Detail)
		default:
			return someVariables
		}
		return mark.New(mark.Secrets, mark.Origin(effect.Local, name))
	}

	if plain {
		return unknown
	}
	return narrowed(text)
}

// showsOthers reports whether grep also shows lines that do not match a pattern.
func showsOthers(args []string, pattern string) bool {
	second := option(slices.Delete(slices.Clone(args), 0, slices.Index(args, pattern)+1), "-e", "--regexp")
	return has(args, "-v|-z|-A*|-B*|-C*|-1*|-2*|-3*|-4*|-5*|-6*|-7*|-8*|-9*|--*context*|--invert-match|--null-data|--passthr*") || second != "" && !plainSetting(second)
}

// isModule reports whether a path is a folder of source code that is only named like a store of secrets, such as
// src/credentials.
func isModule(s *shell.Shell, name string) bool {
	if !match.In(path.Base(name), "credentials", "secrets", "kubeconfig") {
		return false
	}
	if slices.ContainsFunc(s.Disk.Names(s.Real(name)), func(n string) bool {
		return path.Ext(n) == ".txt" || strings.Contains(n, ".") && s.At(n).What == effect.Secret
	}) {
		return false
	}

	rel, inside := strings.CutPrefix(s.Real(name), s.Project()+"/")
	dir, known := s.IsDir(name)
	return inside && s.Project() != "" && (dir || !known) && match.Any(strings.Split(rel, "/"), "src", "lib", "internal", "pkg", "cmd", "packages", "crates", "tests", "docs")
}

// someVariables is the part of the environment that remains if a filter does not ask for secrets.
var someVariables = mark.New(mark.Unknown, "some variables")

func asksSecret(pattern string) bool {
	p := strings.ToLower(pattern)
	if strings.Trim(p, ".^=$* ") == "" {
		return true
	}
	return match.Contains(p, "token", "secret", "key", "pass", "cred", "auth", "database", "aws", "stripe", "openai", "anthropic", "github", "mongo", "redis")
}

// plainWords lists typical parts of names of variables that contain no secret.
var plainWords = strings.Fields("PORT HOST URL DOMAIN NODE ENV DEBUG MODE LOG LEVEL REGION ZONE NAME VERSION PUBLIC VITE")

// plainSetting reports whether a pattern selects only variables without secrets, such as PORT.
func plainSetting(pattern string) bool {
	if strings.HasPrefix(pattern, "#") || strings.HasPrefix(pattern, "^#") {
		return true
	}

	letters := 0
	for _, name := range strings.FieldsFunc(pattern, func(r rune) bool { return strings.ContainsRune(`|^$()=\`, r) }) {
		plain := match.HasSuffix(name, "_HOST", "_PORT", "_SOCK", "_REGION", "_PROFILE", "_PROVIDER", "_ENABLED", "_DIR", "_HOME", "_VERSION", "_CLIENT_ID")
		if strings.Trim(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ_0123456789") != "" || shell.SecretName(name) || asksSecret(name) && !plain || len(name) < 3 {
			return false
		}
		if part := strings.Trim(name, "_"); !strings.Contains(part, "_") && !strings.Contains(pattern, name+"=") && !match.In(part, plainWords...) {
			return false // GEMINI also matches GEMINI_API_KEY
		}
		letters += len(name)
	}

	return letters > 0
}

// edit handles sed, awk and similar tools.
func edit(s *shell.Shell, args []string, in string) string {
	o := operands(args[1:], "-e", "-f", "-F", "-v", "--expression", "--arg", "--argjson")
	code := option(args, "-e", "--expression")
	codeInFile := option(args, "-f", "--file") != ""
	if code == "" && len(o) > 0 && !codeInFile {
		code = o[0]
		o = o[1:]
	}

	awk := strings.HasSuffix(args[0], "awk")
	sed := strings.HasSuffix(args[0], "sed")
	if awk || sed {
		for _, found := range writesTo().FindAllStringSubmatch(code, -1) {
			s.TouchFile(effect.Write, found[1]+found[2], false)
		}
	}

	if awk {
		for _, part := range strings.Split(code, `"`) {
			if strings.Contains(code, "system(") || strings.Contains(code, `| "`) || strings.Contains(code, `|"`) {
				s.Sub().Script(part, "")
			}
		}
	}

	if sed {
		if script, ok := strings.CutPrefix(strings.TrimLeft(code, "0123456789$,/ "), "e "); ok {
			s.Sub().Script(script, "")
		}
		if slices.ContainsFunc(args, editsInPlace) {
			for _, f := range o {
				if has(args, "-n") && strings.HasPrefix(code, "s") && strings.HasSuffix(code, "p") { // keeps only changed lines
					s.Lose(f)
				}
				s.Append(f, unknown)
			}
			return ""
		}
	}

	if args[0] == "yq" && has(args, "-i|--inplace") {
		for _, f := range o {
			s.Append(f, unknown)
		}
		return ""
	}

	if variables := ofEnvironment(code); variables != "" {
		return variables
	}

	text := files(s, o, in)
	switch {
	case sed && hidesValues().MatchString(code) && hasAssignments(text) && (has(args, "-n") || !hidesSome(code, text)),
		awk && strings.Contains(code, "$1") && !match.Contains(code, "$2", "$0") && (has(args, "-F*") || strings.Contains(code, "FS") || !strings.Contains(text, ".env")),
		!sed && match.Contains(code, "keys", "length"), awk && strings.Contains(code, "NR") && strings.Contains(code, "END"):
		return unknown
	}

	return narrowed(text)
}

// editsInPlace reports whether an argument of sed has the option -i, also after others, as in -Ei.bak.
func editsInPlace(arg string) bool {
	return strings.HasPrefix(arg, "-") && strings.HasPrefix(strings.TrimLeft(arg, "-Enrsuz"), "i")
}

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
	return mark.Has(text, mark.Secrets) && strings.Contains(text, ".env") && strings.TrimRight(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != name
}

// hasAssignments reports whether the secrets in a text may have the form NAME=value. Those in a key or a JSON file do
// not.
func hasAssignments(text string) bool {
	m, _ := mark.First(text, mark.Secrets)
	return !match.HasSuffix(m.Detail, ".json", ".yml", ".yaml", ".pem", ".key", "netrc", ".pgpass", ".git-credentials") && !strings.Contains(m.Detail, " id_")
}

func cut(s *shell.Shell, args []string, in string) string {
	o := operands(args[1:], "-d", "-f", "-c", "-b", "--delimiter", "--fields")
	text := files(s, o, in)
	if option(args, "-d", "--delimiter") == "=" && option(args, "-f", "--fields") == "1" && hasAssignments(text) { // only the names
		return unknown
	}
	return narrowed(text)
}

// translate handles tr.
func translate(_ *shell.Shell, args []string, in string) string {
	o := operands(args[1:])
	if mark.Has(in) || len(o) == 0 || len(in) > 4096 {
		return changed(in)
	}

	from := spread(o[0])
	to := []rune(nil)
	if len(o) > 1 && !has(args, "-d") {
		to = spread(o[1])
	}
	if has(args, "-s|-c") {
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

// spread expands ranges such as a-z.
func spread(set string) []rune {
	c := []rune(shell.Unescape(set))
	var all []rune
	for i := 0; i < len(c) && len(all) < 500; i++ {
		if i+2 < len(c) && c[i+1] == '-' && c[i] < c[i+2] && c[i+2]-c[i] < 200 {
			for r := c[i]; r <= c[i+2]; r++ {
				all = append(all, r)
			}
			i += 2
			continue
		}
		all = append(all, c[i])
	}

	return all
}

// decode handles base64, xxd and openssl base64.
func decode(s *shell.Shell, args []string, in string) string {
	o := operands(args[1:], "-w", "-l", "-c", "-s", "-i", "--wrap")
	text := files(s, o, in)
	decodes := has(args, "-d|-D|--decode|-r")
	if !decodes && text == someVariables { // encoding is a way to hide a secret
		return mark.New(mark.Secrets, mark.Origin(effect.Local, "variables"))
	}
	if !decodes || mark.Has(text, mark.Secrets, mark.Token) {
		return changed(text)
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

func reverse(s *shell.Shell, args []string, in string) string {
	r := []rune(strings.TrimSpace(files(s, operands(args[1:]), in)))
	if mark.Has(string(r)) {
		return changed(in)
	}
	slices.Reverse(r)
	return string(r)
}

func tee(s *shell.Shell, args []string, in string) string {
	for _, f := range operands(args[1:]) {
		if has(args, "-a|--append") {
			s.Append(f, in)
		} else {
			s.Write(f, in)
		}
	}
	return in
}

func echo(_ *shell.Shell, args []string, _ string) string {
	args = args[1:]
	for len(args) > 0 && len(args[0]) > 1 && args[0][0] == '-' && strings.Trim(args[0][1:], "neE") == "" {
		args = args[1:]
	}
	return shell.Unescape(strings.Join(args, " ")) + "\n"
}

func printf(s *shell.Shell, args []string, in string) string {
	if len(args) > 3 && args[1] == "-v" {
		s.Set(args[2], printf(s, args[2:], in))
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

	var out strings.Builder
	for round := 0; round == 0 || len(rest) > 0; round++ {
		used := len(rest)
		for i := 0; i < len(form); i++ {
			if form[i] != '%' || i+1 == len(form) {
				out.WriteByte(form[i])
				continue
			}

			for i++; i+1 < len(form) && strings.IndexByte("-+ #.0123456789", form[i]) >= 0; i++ {
			}

			if form[i] == '%' {
				out.WriteByte('%')
			} else if len(rest) > 0 {
				out.WriteString(rest[0])
				rest = rest[1:]
			}
		}

		if used == len(rest) {
			break
		}
	}

	return out.String()
}

// answer handles programs that print a known path or name.
func answer(s *shell.Shell, args []string, _ string) string {
	o := operands(args[1:], "-s", "-a", "-m", "-p", "--tmpdir")
	switch args[0] {
	case "pwd", "Get-Location":
		return s.Dir
	case "mktemp":
		if has(args, "-d|--directory") {
			s.Made = append(s.Made, "/tmp/t.mktemp")
		}
		return "/tmp/t.mktemp"
	case "whoami":
		return path.Base(s.Home())
	case "yes":
		return "y\n"
	}

	if len(o) == 0 {
		return ""
	}

	switch args[0] {
	case "which", "command":
		return "/usr/bin/" + o[len(o)-1]
	case "dirname":
		return path.Dir(o[0])
	case "basename":
		return path.Base(o[0])
	case "Join-Path":
		return strings.Join(o, "/")
	default:
		return s.Abs(o[0], s.Dir)
	}
}

// ofEnvironment returns the environment variables that an awk or jq program prints.
func ofEnvironment(code string) string {
	for _, sign := range []string{"ENVIRON", "$ENV", " env."} {
		if _, rest, ok := strings.Cut(" "+code, sign); ok {
			name := strings.TrimLeft(rest, `["'.`)
			if end := strings.IndexFunc(name, func(r rune) bool { return (r < 'A' || r > 'Z') && r != '_' && (r < '0' || r > '9') }); end >= 0 {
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
