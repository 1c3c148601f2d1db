package secret

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/guard/internal/lexicon"
)

// Masking hides more than [Find] finds: everything in a place for a credential, even a password in plain words. A false
// alarm is harmless in a log, but not when it denies a call, so only Mask and MaskValue use these forms.

const hidden = "…"

// HiddenText replaces a whole text; see [Mask].
const HiddenText = "(hidden: too many credentials to mask)"

// span is a part of a text to hide. Its first keep characters stay visible.
type span struct{ start, end, keep int }

func (s span) of(text string) string { return text[s.start:s.end] }

// Mask hides the credentials in a text for display. The first characters of an issued key stay visible. A text with too
// many credentials to find them all is hidden completely.
func Mask(text string) string {
	hits, foundAll := locate(text)
	inOptions, foundAllOptions := findPassed(text)
	if !foundAll || !foundAllOptions {
		return HiddenText
	}

	var spans []span
	for _, h := range hits {
		first := &h.parts[0]
		first.keep = min(4, (first.end-first.start)/4)
		spans = append(spans, h.parts...)
	}

	spans = slices.Concat(spans, findAssigned(text), inOptions, findLoose(text))
	if len(spans) == 0 {
		return text
	}

	// Spans that overlap are hidden as one. Of those with the same start, the longest comes first.
	slices.SortFunc(spans, func(a, b span) int { return cmp.Or(a.start-b.start, b.end-a.end, b.keep-a.keep) })
	var b strings.Builder
	at := 0
	for _, s := range spans {
		if s.end <= at {
			continue
		}
		if s.start >= at {
			b.WriteString(text[at:s.start])
			b.WriteString(text[s.start : s.start+s.keep])
			b.WriteString(hidden)
		}
		at = s.end
	}

	b.WriteString(text[at:])
	return b.String()
}

// MaskValue returns a copy of a decoded JSON value without credentials. It masks all strings, and hides the whole value
// of a name such as password or api_key.
func MaskValue(v any) any { return maskUnder("", v, Mask) }

// MaskByName is [MaskValue] for only the values that a name calls a credential. It searches no text, so it is fast.
func MaskByName(v any) any { return maskUnder("", v, func(text string) string { return text }) }

// maskUnder masks a value. secretName is the name of a credential that the value is under, or "".
func maskUnder(secretName string, value any, maskText func(string) string) any {
	switch value := value.(type) {
	case string:
		if secretName != "" && value != "" && !variable().MatchString(value) {
			return hidden
		}
		return maskText(value)
	case float64, json.Number:
		if secretName != "" && mayBeNumeric(secretName) {
			return hidden
		}
	case []any:
		list := make([]any, len(value))
		for i, element := range value {
			list[i] = maskUnder(cmp.Or(secretName, secretOption(value, i)), element, maskText)
		}
		return list
	case map[string]any:
		object := make(map[string]any, len(value))
		for field, inner := range value {
			object[field] = maskUnder(cmp.Or(secretField(value, field), secretName), inner, maskText)
		}
		return object
	}
	return value
}

// secretOption returns the option before element i if it names a credential, as in ["--password", "x"], or "".
func secretOption(list []any, i int) string {
	if i == 0 {
		return ""
	}
	if option, ok := list[i-1].(string); ok && strings.HasPrefix(option, "-") && IsCredentialName(option) {
		return option
	}
	return ""
}

// secretField returns the name of the credential in a field, or "". Another field may have that name, as in
// {"name": "Authorization", "value": "Bearer x"}.
func secretField(object map[string]any, field string) string {
	if IsCredentialName(field) {
		return field
	}
	if !strings.EqualFold(field, "value") {
		return ""
	}

	for _, key := range []string{"Key", "Name", "header", "key", "name"} {
		if name, ok := object[key].(string); ok && IsCredentialName(name) {
			return name
		}
	}
	return ""
}

// IsCredentialName reports whether a variable, field, header or option probably holds a credential, based on its
// name.
func IsCredentialName(name string) bool {
	if len(name) > 80 {
		name = name[len(name)-80:]
	}

	words := splitName(name)
	if len(words) == 0 {
		return false
	}

	joined := strings.Join(words, "")
	if strings.Contains(joined, "webhook") || strings.HasSuffix(joined, "secretid") {
		return true
	}
	if slices.Contains(aboutSecrets, words[len(words)-1]) || strings.Contains(joined, "tokeniz") {
		return false
	}

	return slices.ContainsFunc(secretParts, func(part string) bool { return strings.Contains(joined, part) }) ||
		slices.ContainsFunc(words, func(w string) bool { return slices.Contains(secretWords, w) })
}

var (
	secretParts = lexicon.List("secret-parts")
	secretWords = lexicon.List("secret-words")
	// aboutSecrets lists last words of names that are not secrets themselves: password_file, tokenType.
	aboutSecrets = lexicon.List("about-secrets")
	shortWords   = lexicon.List("short-words")
	types        = lexicon.List("types")
	schemes      = lexicon.List("schemes")
)

// mayBeNumeric reports whether a credential with this name may be a number, such as a PIN.
func mayBeNumeric(name string) bool {
	joined := strings.Join(splitName(name), " ")
	return slices.ContainsFunc(shortWords, func(w string) bool { return strings.Contains(joined, w) })
}

// splitName returns the words of a name in lower case: apiKey, API_KEY and api-key become api and key.
func splitName(name string) (words []string) {
	start := 0
	add := func(end int) {
		if end > start {
			words = append(words, strings.ToLower(name[start:end]))
		}
	}

	for i := range len(name) {
		switch c := name[i]; {
		case !isLetterOrDigit(c):
			add(i)
			start = i + 1
		case i > start && isUpper(c) && isLower(name[i-1]):
			add(i)
			start = i
		}
	}

	add(len(name))
	return words
}

var (
	variable = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?:\$[A-Z_][A-Z0-9_]*|\$\{\w+(?::?[-?])?\})$`)
	})
	// expression matches code that fetches a value, such as a function call.
	expression = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?:[<{[]|process\.env\b|os\.|[A-Za-z_][\w.]*\()`)
	})
)

// needsNoMask reports whether a value needs no masking: a type, a variable, or code that fetches the value. Commands in
// it stay visible, so that nobody can hide a command from the log.
func needsNoMask(name, value string) bool {
	quoted := value != "" && strings.IndexByte(`"'`, value[0]) >= 0
	value = strings.Trim(value, `"'\ `)
	if scheme, rest, ok := strings.Cut(value, " "); ok && slices.Contains(schemes, strings.ToLower(scheme)) {
		value = strings.TrimSpace(rest)
	}

	switch lower := strings.ToLower(value); {
	case value == "" || slices.Contains(types, lower) || slices.Contains(schemes, lower):
		return true
	case strings.Trim(value, "0123456789") == "":
		return !mayBeNumeric(name)
	}

	isDir := strings.HasSuffix(name, "PWD") && strings.HasPrefix(value, "/")
	hasCommand := strings.Contains(value, "$(") || strings.Contains(value, "`")
	if isDir || hasCommand || variable().MatchString(value) {
		return true
	}
	return !quoted && expression().MatchString(value)
}

const (
	nameBytesMax  = 64
	valueBytesMax = 4096 // longest part of a value that is examined
)

// findAssigned finds the values of names such as DB_PASSWORD, after = or : or as the word after an option.
func findAssigned(text string) (spans []span) {
	for i := 0; i < len(text); i++ {
		var name span
		var from int // where the value may begin
		switch text[i] {
		case '=', ':':
			name = assignedName(text, i)
			from = i + 1
		case '-':
			name = optionName(text, i)
			from = name.end + 1
		}
		if name.start == name.end || !IsCredentialName(name.of(text)) {
			continue
		}

		for from < len(text) && strings.IndexByte(" =>", text[from]) >= 0 {
			from++
		}
		to := valueEnd(text[:min(len(text), from+valueBytesMax)], name.start, name.end, from)
		if !needsNoMask(name.of(text), text[from:to]) {
			spans = append(spans, span{start: from, end: to})
			i = to - 1
		}
	}
	return spans
}

var nameBytes = setOf(alphanumeric + "_-.")

// assignedName returns the name before the = or : at a position, or nothing if that sign assigns no value.
func assignedName(text string, at int) span {
	if strings.HasPrefix(text[at:], "://") || strings.HasPrefix(text[at:], "::") {
		return span{}
	}

	first := max(0, at-nameBytesMax)
	end := first + len(strings.TrimRight(text[first:at], " \"'\\]:"))
	start := nameBytes.runStart(text, max(0, end-nameBytesMax), end)
	if text[at] == ':' && strings.HasSuffix(text[:start], "${") { // ${TOKEN:-}
		return span{}
	}
	return span{start: start, end: end}
}

// optionName returns the option that begins at a position, or nothing if no value follows it as the next word.
func optionName(text string, at int) span {
	if at > 0 && text[at-1] != ' ' {
		return span{}
	}

	end := endOfRun(text[:min(len(text), at+nameBytesMax)], at, "_-")
	hasValue := end+1 < len(text) && text[end] == ' ' && text[end+1] != '-'
	if end-at < len("--pw") || !hasValue {
		return span{}
	}
	return span{start: at, end: end}
}

// valueEnd returns the end of a value that begins at from. Its name is text[start:end].
func valueEnd(text string, start, end, from int) int {
	line := len(text)
	if n := strings.IndexByte(text[from:], '\n'); n >= 0 {
		line = from + n
	}
	if strings.HasPrefix(text[from:], `\"`) { // JSON within a string
		if n := strings.Index(text[from+2:line], `\"`); n >= 0 {
			return from + 2 + n + 2
		}
	}

	// A quote that opens before the name may close only after the value, as in "X-Key: a b".
	if start > 0 && isQuote(text[start-1]) && text[end] != text[start-1] {
		if n := strings.IndexByte(text[from:], text[start-1]); n >= 0 {
			return from + n
		}
	}

	before := text[max(0, start-nameBytesMax):start]
	before = before[strings.LastIndexByte(before, '\n')+1:]
	isYAML := text[end] == ':' && strings.Trim(before, " -") == ""
	if isYAML && from < line && !isQuote(text[from]) {
		return line
	}

	// After a scheme such as Bearer, the next word belongs to the value too.
	to := shellWordEnd(text, from)
	if slices.Contains(schemes, strings.ToLower(text[from:to])) && to+1 < line {
		to = shellWordEnd(text, to+1)
	}
	return to
}

// shellWordEnd returns the end of a shell word. A quote that closes a text before the value, as in "Password: ", does
// not open a new one.
func shellWordEnd(text string, at int) int {
	open := 0 // braces
	for first := at; at < len(text); at++ {
		switch c := text[at]; c {
		case '{':
			open++
		case '}':
			open--
			if open < 0 {
				return at
			}
		case '\\':
			at++
		case '"', '\'':
			n := strings.IndexByte(text[at+1:], c)
			if n < 0 {
				return at
			}

			inside := text[at+1 : at+1+n]
			closesBefore := at == first && (inside == "" || inside[0] == ' ')
			closesAfter := at > first && strings.Contains(inside, "\n")
			if closesBefore || closesAfter {
				return at
			}
			at += n + 1
		case ' ', '\t', '\n', '\r', ';', '&', '|', ')', ',', '<', '>':
			return at
		}
	}

	return min(at, len(text))
}

// form is one way to pass a credential to a program. The first group of the pattern matches the credential.
type form struct {
	sign    string // every text with this form contains it
	pattern *regexp.Regexp
}

var forms = sync.OnceValue(func() []form {
	const value = `((?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\s'"\\;|&)<>])+)`
	var all []form
	for _, row := range [][2]string{
		{"earer", `(?i)\bbearer[\s\\]+([\w.~+/=-]{7,})`},
		{"EARER", `\bBEARER[\s\\]+([\w.~+/=-]{7,})`},
		{"@", `://[^\s/:@"']*:([^\s/"']+)@`},
		{"@", `://([^\s/:@"']{16,})(?::[^\s/"'@]*)?@`}, // a token as the user name
		{"@tcp(", `[\w.-]+:([^\s/"']+)@tcp\(`},
		{"mysql", `mysql\w*\b(?:\\\n|[^\n])*?\s-p` + value},
		{"mariadb", `mariadb[\w-]*\b(?:\\\n|[^\n])*?\s-p` + value},
		{"sshpass", `sshpass\s+(?:-[a-oq-z]\S*\s+)*-p\s*` + value},
		{"redis-cli", `redis-cli\b[^\n]*?\s-a\s*` + value},
		{"mongo", `mongo\w*\b[^\n]*?\s-p\s*` + value},
		{"login", `login\b[^\n]*?\s-p\s*` + value},
		{"ldap", `ldap\w+\b[^\n]*?\s-w\s*` + value},
		{"curl", `curl\b(?:\\\n|[^\n])*?\s-[a-zA-Z]*u\s*["']?[^\s:"']*:([^\s"']+)`},
		{"curl", `curl\b(?:\\\n|[^\n])*?\s-[a-zA-Z]*U\s*["']?[^\s:"']*:([^\s"']+)`},
		{"user", `--(?:proxy-)?user[\s=]+["']?[^\s:"'\d][^\s:"']*:([^\s"']+)`}, // but not docker run --user 1:1
		{"http ", `http\s[^\n]*?\s-a\s*["']?[^\s:"']*:([^\s"']+)`},
		{"sudo", `\b(?:echo|printf)\s+(?:-\w+\s+)*` + value + `\s*\|\s*sudo\s+(?:-\w+\s+)*-\w*S`},
		{"-stdin", `\b(?:echo|printf)\s+(?:-\w+\s+)*` + value + `\s*\|[^|\n]*--password-stdin`},
		{"secret", `\bsecrets?\s+(?:set|put|create|add)\b[^\n;|&]*?\s(?:-b|--body|--value|--data)[\s=]+` + value},
		{"|", `\b(?:echo|printf)\s+(?:-\w+\s+)*(?:["']?%s(?:\\n)?["']?\s+)?` + value +
			`\s*\|[^|\n;&]*?(?:\b(?:secrets?|login|chpasswd|passwd|kinit|cryptsetup)\b` +
			`|--with-token|--passphrase-fd|\benv\s+add\b)`},
		{"<<<", `(?:\b(?:secrets?|login|chpasswd|passwd|kinit|cryptsetup)\b|sudo\s+-\w*S)[^\n;|&]*?<<<\s*` + value},
		{"login", `\b(?:vault|bao)\s+login\s+(?:-\S+\s+)*([^\s-][^\s;|&=]*)(?:$|[\s;|&])`},
		{"openssl", `openssl\b[^\n;|&]*?\s(?:-[kK]|-hmac)\s+` + value},
		{"htpasswd", `htpasswd\s+(?:-\w+\s+)*-\w*b\w*\s+(?:-\w+\s+)*(?:[^\s;|&]+\s+){1,2}` + value},
		{" -P", `\b(?:zip|unzip|sqlcmd|bcp|isql|ipmitool|mosquitto_\w+|ssh-keygen)\b[^\n;|&]*?\s-P\s*` + value},
		{" -p", `\b(?:7z\w?|unrar|rar|cqlsh|xfreerdp)\s[^\n;|&]*?\s-p\s*` + value},
		{"ssh-keygen", `ssh-keygen\b[^\n;|&]*?\s-N\s*` + value},
		{"%", `\s(?:-U\s*|--user[\s=]+)["']?[\w.\\/@-]+%([^\s"']+)`}, // Samba
		{"sqlplus", `sqlplus\s+(?:-\w+\s+)*\w+/([^\s@]+)`},
		{"=", `[?&](?:key|sig|signature|code|X-Amz-Signature)=([^\s&"'#]{8,})`},
		{"'", `(?i)\b(?:identified\s+(?:with\s+\w+\s+)?by|password)\s+('[^'\n]+')`}, // SQL
	} {
		all = append(all, form{sign: row[0], pattern: regexp.MustCompile(row[1])})
	}

	return all
})

// findPassed finds credentials that a program gets through its own options, in an address, or from a pipe. complete is
// false if there are too many candidates.
func findPassed(text string) (spans []span, complete bool) {
	for _, f := range forms() {
		if !strings.Contains(text, f.sign) {
			continue
		}

		matches := f.pattern.FindAllStringSubmatchIndex(text, hitsMax)
		if len(matches) == hitsMax {
			return nil, false
		}

		for _, m := range matches {
			if !needsNoMask("password", text[m[2]:m[3]]) {
				spans = append(spans, span{m[2], m[3], 0})
			}
		}
	}
	return spans, true
}

// DescribesSecret reports whether the last word of a variable's name, in lower case, says that its value is only about
// a secret, as in password_length. An address may contain the secret itself.
func DescribesSecret(lastWord string) bool {
	return slices.Contains(aboutSecrets, lastWord) && !slices.Contains([]string{"url", "uri", "id"}, lastWord)
}
