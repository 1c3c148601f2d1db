// Package code follows programs in languages other than shell.
//
// [Follow] reads Python, JavaScript, Ruby, PHP, Perl and similar languages with one scanner and one small evaluator. It
// keeps the values of variables, joins strings and paths, and passes important calls to a [Host], such as deleting a
// file or starting a command. It goes through the program once, from top to bottom. It does not evaluate conditions,
// repeat loops or call the program's own functions. A value that it cannot determine is a mark (package mark).
package code

import (
	"strings"

	"github.com/bizra/bizra/guard/mark"
)

// Host receives the actions of a program.
type Host interface {
	Env(name string) string // value of an environment variable
	Read(path string) string
	Write(path, text string)
	Delete(path string, tree bool)
	Script(script string) string   // starts a shell
	Command(words []string) string // starts a command
	Print(text string)
	Send(address, body string)
	SQL(statement string)
	Empty(what string) // deletes all of a table, through a library
	Code(text string)  // runs text as a program of the same language
	// Unfamiliar is called for functions that Follow does not know.
	Unfamiliar(function string, args []string)
}

type value struct {
	text  string
	key   string  // name of an element of an object, or of a named argument
	list  []value // elements
	isArr bool
	file  string // path of an open file, or a path object
}

type program struct {
	Host
	lang   string
	tokens []token
	at     int
	vars   map[string]value
	names  map[string]string // imported functions, by the names that the program gives them
	depth  int
	left   *int // bytes of text that the program may still produce

	connected bool     // to another machine
	emptied   []string // files that are open for writing, and to which nothing was written yet
}

const (
	depthMax = 40
	textMax  = 512 << 10 // all text that a program produces
)

// Language returns the language of a program by the name of its interpreter or by the extension of a file. It returns
// "" if [Follow] does not support the language.
func Language(name string) string {
	switch strings.TrimRight(name, "0123456789.") {
	case "python", "pypy", "ipython", "py", ".py", ".pyw":
		return "python"
	case "node", "nodejs", "bun", "deno", "tsx", "ts-node", "electron", ".js", ".mjs", ".cjs", ".ts", ".mts", ".jsx", ".tsx", ".go", ".rs", ".java", ".kt",
		".swift", ".c", ".cs":
		return "js"
	case "ruby", "irb", "jruby", ".rb", ".rake", "lua", ".lua", "elixir", ".exs", ".ex", "rscript", ".r", "julia", ".jl":
		return "ruby"
	case "php", ".php":
		return "php"
	case "perl", ".pl", ".pm":
		return "perl"
	}
	return ""
}

// Follow goes through a program and passes its actions to the host. If the program is too long, it also reports
// unreadable code.
func Follow(source, lang string, h Host) {
	left := textMax
	p := program{
		Host:   h,
		lang:   lang,
		tokens: scan(source, lang),
		vars:   map[string]value{},
		names:  map[string]string{},
		left:   &left,
	}

	p.run()
	p.finish()
	if left < 0 || len(p.tokens) >= tokensMax {
		h.Code(mark.New(mark.Decoded, ""))
	}
}

// spend counts text that the program produces and reports whether the limit allows it.
func (p *program) spend(size int) bool {
	*p.left -= size
	return *p.left >= 0
}

func (p *program) run() {
	for p.at < len(p.tokens) && *p.left >= 0 {
		before := p.at
		p.statement()
		if p.at == before {
			p.at++
		}
	}
}

// inner evaluates an expression inside a string.
func (p *program) inner(source string) value {
	if p.depth > 3 || len(source) > 500 {
		return value{text: mark.New(mark.Unknown, "")}
	}

	q := program{
		Host:   p.Host,
		lang:   p.lang,
		tokens: scan(source, p.lang),
		vars:   p.vars,
		names:  p.names,
		depth:  p.depth + 10,
		left:   p.left,
	}
	defer q.finish()
	return q.expression()
}

func (p *program) peek(ahead int) token {
	if p.at+ahead < len(p.tokens) {
		return p.tokens[p.at+ahead]
	}
	return token{}
}

func (p *program) accept(signs ...string) bool {
	t := p.peek(0)
	for _, s := range signs {
		if t.text == s && t.kind != text {
			p.at++
			return true
		}
	}
	return false
}

func (p *program) statement() {
	t := p.peek(0)
	if t.kind == word {
		switch t.text {
		case "def", "function", "func", "fn", "sub", "class", "interface", "package":
			p.at += 2 // a definition, not a call
			return
		case "import", "from", "use", "using":
			if p.lang != "js" || p.peek(1).text != "(" {
				for line := t.line; p.at < len(p.tokens) && p.peek(0).line == line && p.peek(0).text != ";"; p.at++ {
					if p.peek(1).text == "as" && p.peek(2).kind == word && p.peek(2).line == line {
						p.names[p.peek(2).text] = p.peek(0).text
					}
				}
				return
			}
		case "const", "let", "var", "my", "our", "local", "global", "return", "yield", "try", "else", "do", "begin", "if", "elif", "while", "unless", "with",
			"async", "export", "static", "public":
			p.at++
			return
		case "for", "foreach":
			p.at++
			p.loop()
			return
		}
		if name, size := p.target(); size > 0 {
			p.at += size
			v := p.expression()
			p.vars[name] = v
			return
		}
	}

	v := p.expression()
	if p.accept("as") { // with open(x) as f
		p.vars[p.peek(0).text] = v
	}
}

// target recognizes the assignments "name =", "name: type =" and "name :=".
func (p *program) target() (name string, size int) {
	name = p.peek(0).text
	switch next := p.peek(1); {
	case next.kind == sign && (next.text == "=" || next.text == ":="):
		return name, 2
	case next.text == ":" && p.peek(2).kind == word && p.peek(3).text == "=" && p.peek(3).kind == sign:
		return name, 4
	}
	return "", 0
}

// loop sets the variable of a loop to the first element.
func (p *program) loop() {
	for i := range 6 {
		if t := p.peek(i); t.kind == word && (t.text == "in" || t.text == "of" || t.text == "as") && i > 0 {
			name := p.peek(i - 1).text
			p.at += i + 1
			v := p.expression()
			switch {
			case v.isArr && len(v.list) > 0:
				v = v.list[0]
			case v.file != "" && !strings.HasSuffix(v.file, "*"):
				v = value{text: v.file + "/*", file: v.file + "/*"}
			}

			p.vars[name] = v
			return
		}
	}
}

func some() value { return value{text: mark.New(mark.Some, "")} }

func (p *program) join(a, b value) value {
	if p.spend(len(a.text) + len(b.text)) {
		a.text += b.text
	}
	return a
}

func (p *program) expression() value {
	p.depth++
	if p.depth > depthMax || *p.left < 0 {
		p.depth--
		p.at++
		return some()
	}
	defer func() { p.depth-- }()

	v := p.operand()
	for {
		t := p.peek(0)
		if t.kind != sign && t.kind != word {
			return v
		}

		switch t.text {
		case "+", "<<":
			p.at++
			v = p.join(v, p.operand())
		case ".":
			p.at++
			v = p.join(v, p.operand())
		case "/":
			p.at++
			r := p.operand()
			v = value{text: v.text + "/" + r.text, file: v.text + "/" + r.text}
		case "%":
			p.at++
			v = p.format(v, p.operand())
		case "||", "??", "or":
			p.at++
			if r := p.operand(); v.text == "" || mark.Has(v.text, mark.Unknown) {
				v = r
			}
		case "&&", "and":
			p.at++
			v = p.operand()
		case "==", "!=", "===", "!==", "<", ">", "<=", ">=", "is", "in", "not", "instanceof", "=~":
			p.at++
			p.operand()
			v = some()
		case "?":
			p.at++
			v = p.expression()
			if p.accept(":") {
				v = p.join(v, p.expression())
			}
		case "if":
			if p.lang != "python" {
				return v
			}
			p.at++
			p.expression()
			if p.accept("else") {
				v = p.join(v, p.expression())
			}
		default:
			return v
		}
	}
}

// format replaces the %s in a string in order.
func (p *program) format(v, args value) value {
	list := args.list
	if !args.isArr {
		list = []value{args}
	}
	for _, a := range list {
		if strings.Contains(v.text, "%s") && p.spend(len(v.text)+len(a.text)) {
			v.text = strings.Replace(v.text, "%s", a.text, 1)
		}
	}
	return v
}

// comprehension sets the variable of [f(x) for x in list] before f(x) is followed.
func (p *program) comprehension() {
	if p.lang != "python" {
		return
	}

	depth := 0
	for i := range 60 {
		switch t := p.peek(i); {
		case t.kind == word && t.text == "for" && depth == 0:
			at := p.at
			p.at += i + 1
			p.loop()
			p.at = at
			return
		case t.kind == end:
			return
		case t.kind == sign && (t.text == "(" || t.text == "[" || t.text == "{"):
			depth++
		case t.kind == sign && (t.text == ")" || t.text == "]" || t.text == "}"):
			depth--
			if depth < 0 {
				return
			}
		}
	}
}

// elements reads a list up to its closing bracket.
func (p *program) elements(closing string) []value {
	p.comprehension()
	var list []value
	for p.at < len(p.tokens) && !p.accept(closing) {
		before := p.at
		key := ""
		if t, next := p.peek(0), p.peek(1); (t.kind == word || t.kind == text) && next.kind == sign && (next.text == ":" || next.text == "=" || next.text == "=>") {
			key = t.text
			p.at += 2
		}

		v := p.expression()
		v.key = key
		if len(list) < 200 {
			list = append(list, v)
		}
		if !p.accept(",") && p.at == before {
			p.at++
		}
	}

	return list
}

func (p *program) operand() value {
	t := p.peek(0)
	p.at++
	switch t.kind {
	case text:
		if t.quote == '`' && p.lang != "js" {
			return p.postfix("", value{text: p.Script(p.fill(t))})
		}
		s := p.fill(t)
		return p.postfix("", value{text: s, file: s})
	case number:
		return value{text: t.text}
	case word:
		switch t.text {
		case "not", "typeof", "delete", "void":
			p.expression()
			return some()
		case "await", "new", "lambda", "return":
			return p.operand()
		}

		if p.lang == "python" && t.text == "print" && p.peek(0).kind != sign {
			p.Print(p.expression().text)
			return some()
		}

		v, known := p.vars[t.text]
		if !known {
			v = value{text: mark.New(mark.Unknown, "")}
		}

		name := strings.TrimPrefix(t.text, "$")
		if original, ok := p.names[name]; ok {
			name = original
		}
		return p.postfix(name, v)
	case sign:
		switch t.text {
		case "(":
			list := p.elements(")")
			if len(list) == 1 {
				return p.postfix("", list[0])
			}
			return p.postfix("", value{list: list, isArr: true})
		case "[":
			return p.postfix("", value{list: p.elements("]"), isArr: true})
		case "{":
			return value{list: p.elements("}"), isArr: true}
		case "!":
			p.operand()
			return some()
		case "-", "*", "&", "@", "...", "\\":
			return p.operand()
		}
		p.at--
	}

	return value{}
}

// postfix follows members, indexes and calls after a value.
func (p *program) postfix(name string, v value) value {
	for p.at < len(p.tokens) {
		t := p.peek(0)
		next := p.peek(1)
		switch {
		case t.kind == sign && (t.text == "." || t.text == "?." || t.text == "::" || t.text == "->") && next.kind == word:
			p.at += 2
			v = p.whole(name, v)
			name += "." + next.text
			if env, ok := strings.CutPrefix(name, "process.env."); ok && !strings.Contains(env, ".") {
				v = value{text: p.Env(env)}
			} else if p.lang == "ruby" && calls()[next.text] == "emptyTable" && p.peek(0).text != "(" {
				v = p.call(name, v, nil)
			} else if p.peek(0).text != "(" {
				v = p.member(name, v)
			}
		case t.kind == sign && t.text == "(":
			p.at++
			v = p.call(name, v, p.elements(")"))
			name += "()"
		case t.text == "{" && name == "ENV" && next.kind == word: // $ENV{HOME}
			p.at += 3
			v = value{text: p.Env(next.text)}
		case t.kind == sign && (t.text == "[" || t.text == "{" && name == "ENV"):
			p.at++
			index := p.elements(map[string]string{"[": "]", "{": "}"}[t.text])
			v = p.index(name, v, index)
			name += "[]"
		case t.kind == text && t.quote == '`' && p.lang == "js" && (name == "$" || strings.HasSuffix(name, ".$") || name == "sh"):
			p.at++
			v = value{text: p.Script(p.fill(t))}
		case p.commandCall(name, t):
			var args []value
			for line := t.line; p.at < len(p.tokens) && p.peek(0).line == line; {
				args = append(args, p.expression())
				if !p.accept(",") {
					break
				}
			}
			return p.call(name, v, args)
		default:
			return p.whole(name, v)
		}
	}
	return p.whole(name, v)
}

// commandCall recognizes a call without parentheses, such as: system "ls".
func (p *program) commandCall(name string, next token) bool {
	if p.lang == "js" || p.lang == "python" || name == "" || p.at == 0 || next.line != p.peek(-1).line {
		return false
	}
	if _, ok := calls()[last(name)]; !ok {
		return false
	}
	return next.kind == text || next.kind == word && next.text != "if" && next.text != "unless" && next.text != "do" && next.text != "or" && next.text != "and"
}
