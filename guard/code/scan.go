package code

import (
	"strings"

	"github.com/bizra/bizra/guard/mark"
)

type kind int

const (
	end kind = iota
	word
	text   // a string; see quote
	number // number or regular expression; its value does not matter
	sign
)

type token struct {
	kind  kind
	text  string
	quote byte // of a string: ' " or `, or 'f' for an f-string
	line  int
}

const tokensMax = 50_000

// scan splits a program into tokens. It serves all languages, so it knows both kinds of comments and all kinds of
// quotes.
func scan(source, lang string) []token {
	var all []token
	line := 0
	hash := lang != "js" // # begins a comment, and // does not
	for i := 0; i < len(source) && len(all) < tokensMax; {
		c := source[i]
		rest := source[i:]
		from := i
		switch {
		case c == '\n':
			line++
			i++
		case c <= ' ':
			i++
		case hash && c == '#' && lang != "php" || lang != "python" && strings.HasPrefix(rest, "//") && lang != "ruby" && lang != "perl":
			i += upTo(rest, "\n")
		case strings.HasPrefix(rest, "/*") && lang != "ruby" && lang != "perl":
			i += upTo(rest, "*/") + 2
		case c == '"' || c == '\'' || c == '`':
			t, size := quoted(rest)
			t.line = line
			if last := len(all) - 1; last >= 0 && lang == "python" && all[last].kind == word && len(all[last].text) <= 2 && strings.Trim(all[last].text, "frbuFRBU") == "" {
				if strings.ContainsAny(all[last].text, "fF") {
					t.quote = 'f'
				}
				all = all[:last]
			}
			all = append(all, t)
			i += size
		case wordByte(c) || c == '$' && i+1 < len(source) && wordByte(source[i+1]):
			i++
			for i < len(source) && wordByte(source[i]) {
				i++
			}
			t := token{kind: word, text: source[from:i], line: line}
			if c >= '0' && c <= '9' {
				t.kind = number
			}
			all = append(all, t)
		case c == '/' && startsPattern(all, lang):
			i += upTo(rest[1:], "/") + 2
			all = append(all, token{kind: word, text: "pattern", line: line})
		default:
			size := 1
			for _, s := range []string{
				"===", "!==", "=>", "==", "!=", "<=", ">=", "&&", "||", "??", "?.", "::", "->", ":=", "+=", "<<",
			} {
				if strings.HasPrefix(rest, s) {
					size = len(s)
					break
				}
			}
			all = append(all, token{kind: sign, text: rest[:size], line: line})
			i += size
		}

		line += strings.Count(source[from:min(i, len(source))], "\n")
		if c == '\n' {
			line--
		}
	}

	return all
}

func wordByte(c byte) bool {
	return c|0x20 >= 'a' && c|0x20 <= 'z' || c >= '0' && c <= '9' || c == '_' || c >= 0x80
}

func upTo(text, end string) int {
	if i := strings.Index(text, end); i >= 0 {
		return i
	}
	return len(text)
}

// startsPattern reports whether a slash begins a regular expression. It does where a value is expected.
func startsPattern(before []token, lang string) bool {
	if lang == "python" || len(before) == 0 {
		return false
	}
	last := before[len(before)-1]
	return last.kind == sign && last.text != ")" && last.text != "]" && last.text != "}"
}

// quoted reads a string, which may have triple quotes.
func quoted(source string) (t token, size int) {
	q := source[:1]
	if len(source) > 6 && strings.HasPrefix(source, strings.Repeat(q, 3)) && q != "`" {
		q = source[:3]
	}

	i := len(q)
	for i < len(source) && !strings.HasPrefix(source[i:], q) {
		if source[i] == '\\' {
			i++
		} else if source[i] == '\n' && q != "`" && len(q) == 1 { // an apostrophe, not a string
			break
		}
		i++
	}

	i = min(i, len(source))
	body := source[len(q):max(i, len(q))]
	return token{kind: text, text: body, quote: q[0]}, min(i+len(q), len(source))
}

// plain resolves the escapes in a string.
func plain(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	return strings.NewReplacer(`\\`, `\`, `\n`, "\n", `\t`, "\t", `\"`, `"`, `\'`, `'`, "\\`", "`", `\$`, "$", "\\\n", "").Replace(s)
}

// fill replaces the expressions in a string with their values.
func (p *program) fill(t token) string {
	open := ""
	switch {
	case t.quote == 'f':
		open = "{"
	case t.quote == '`' && p.lang == "js", t.quote == '"' && p.lang == "php":
		open = "${"
	case t.quote == '"' && p.lang == "ruby":
		open = "#{"
	case t.quote == '"' && p.lang == "perl":
		open = "$"
	}

	s := mark.Clean(t.text)
	if open == "" || !strings.Contains(s, open) {
		return plain(s)
	}

	var b strings.Builder
	add := func(text string) {
		if p.spend(len(text)) {
			b.WriteString(text)
		}
	}

	for {
		head, rest, ok := strings.Cut(s, open)
		b.WriteString(plain(head))
		if !ok {
			return b.String()
		}

		size := 0
		if open == "$" {
			for size < len(rest) && (wordByte(rest[size]) || strings.IndexByte("{}", rest[size]) >= 0) {
				size++
			}
			add(p.inner("$" + rest[:size]).text)
			s = rest[size:]
			continue
		}

		size = upTo(rest, "}")
		add(p.inner(rest[:size]).text)
		s = rest[min(size+1, len(rest)):]
	}
}
