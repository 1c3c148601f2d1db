package code

import (
	"slices"
	"strings"
	"unicode/utf8"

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
	kind   kind
	text   string
	quote  byte // of a string: ' " or `, or 'f' for an f-string
	line   int
	indent int  // of its line
	leads  bool // it is the first of its line
}

func (t token) isSign(signs ...string) bool { return t.kind == sign && slices.Contains(signs, t.text) }

func (t token) isWord(words ...string) bool { return t.kind == word && slices.Contains(words, t.text) }

const tokensMax = 50_000

// scan splits a program into tokens. It serves all languages, so it knows both kinds of comments and all kinds of
// quotes.
func scan(source, lang string) []token {
	const usualTokenBytes = 4

	all := make([]token, 0, min(len(source)/usualTokenBytes, tokensMax))
	line := 0
	indent := 0
	leads := true
	for source != "" && len(all) < tokensMax {
		size := skippableSize(source, lang)
		switch {
		case size == 0:
			var next token
			next, size = nextToken(source, lang, all)
			next.line = line
			next.indent = indent
			next.leads = leads
			leads = false
			all = appendToken(all, next, lang)
		case source[0] == '\n':
			indent = 0
			leads = true
		case leads:
			indent++
		}

		// A comment or a pattern may lack its end.
		size = min(size, len(source))
		line += strings.Count(source[:size], "\n")
		source = source[size:]
	}
	return all
}

// skippableSize returns the size of the space or comment at the start of a text, or 0.
func skippableSize(source, lang string) int {
	onlyHash := lang == "ruby" || lang == "perl"
	switch {
	case source[0] <= ' ':
		return 1
	case source[0] == '#' && lang != "js" && lang != "php",
		strings.HasPrefix(source, "//") && lang != "python" && !onlyHash:
		return upTo(source, "\n")
	case strings.HasPrefix(source, "/*") && !onlyHash:
		return upTo(source, "*/") + len("*/")
	}
	return 0
}

// longSigns lists the operators of several bytes, the longest first.
var longSigns = strings.Fields("=== !== => == != <= >= && || ?? ?. :: -> := += <<")

// nextToken reads the token at the start of a text.
func nextToken(source, lang string, before []token) (t token, size int) {
	switch first := source[0]; {
	case first == '"' || first == '\'' || first == '`':
		return scanString(source)
	case isWordByte(first), first == '$' && len(source) > 1 && isWordByte(source[1]):
		size = 1
		for size < len(source) && isWordByte(source[size]) {
			size++
		}
		if isDigit(first) {
			return token{kind: number, text: source[:size]}, size
		}
		return token{kind: word, text: source[:size]}, size
	case lang == "js" && strings.HasPrefix(source, "$`"): // see [program.isShellTag]
		return token{kind: word, text: "$"}, 1
	case first == '/' && startsPattern(before, lang):
		return token{kind: word, text: "pattern"}, upTo(source[1:], "/") + len("//")
	}

	for _, long := range longSigns {
		if strings.HasPrefix(source, long) {
			return token{kind: sign, text: long}, len(long)
		}
	}
	return token{kind: sign, text: source[:1]}, 1
}

// appendToken adds a token. A string of Python takes the place of its prefix, such as f or rb.
func appendToken(all []token, next token, lang string) []token {
	if lang != "python" || next.kind != text || len(all) == 0 {
		return append(all, next)
	}

	prefix := all[len(all)-1]
	if prefix.kind != word || len(prefix.text) > 2 || strings.Trim(prefix.text, "frbuFRBU") != "" {
		return append(all, next)
	}
	next.leads = prefix.leads
	if strings.ContainsAny(prefix.text, "fF") {
		next.quote = 'f'
	}
	all[len(all)-1] = next
	return all
}

func isWordByte(c byte) bool {
	isLetter := c|0x20 >= 'a' && c|0x20 <= 'z'
	return isLetter || isDigit(c) || c == '_' || c >= utf8.RuneSelf
}

func isDigit(c byte) bool {
	return c >= '0' && c <= '9'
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

// scanString reads a string, which may have triple quotes.
func scanString(source string) (t token, size int) {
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

// unescape resolves the escapes in a string.
func unescape(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	escapes := strings.NewReplacer(
		`\\`, `\`, `\n`, "\n", `\t`, "\t", `\"`, `"`, `\'`, `'`, "\\`", "`", `\$`, "$", "\\\n", "")
	return escapes.Replace(s)
}

// interpolate replaces the expressions in a string with their values.
func (p *program) interpolate(t token) string {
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

	unread := mark.Clean(t.text)
	if open == "" || !strings.Contains(unread, open) {
		return unescape(unread)
	}

	var b strings.Builder
	add := func(text string) {
		if p.spend(len(text)) {
			b.WriteString(text)
		}
	}

	for {
		head, rest, ok := strings.Cut(unread, open)
		b.WriteString(unescape(head))
		if !ok {
			return b.String()
		}

		size := 0
		if open == "$" {
			// A variable of Perl has no closing bracket, unless it is one like $ENV{HOME}.
			for size < len(rest) && (isWordByte(rest[size]) || strings.IndexByte("{}", rest[size]) >= 0) {
				size++
			}
			add(p.evalInterpolation("$" + rest[:size]).text)
			unread = rest[size:]
			continue
		}

		size = upTo(rest, "}")
		add(p.evalInterpolation(rest[:size]).text)
		unread = rest[min(size+1, len(rest)):]
	}
}
