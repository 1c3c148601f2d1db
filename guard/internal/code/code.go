// Package code analyzes programs in languages other than shell.
//
// [Follow] handles Python, JavaScript, Ruby, PHP, Perl and similar languages with a shared scanner and a small
// evaluator. It tracks variables, concatenates strings and paths, and reports significant operations, such as deleting
// a file or running a command, to a [Host]. It makes a single pass, does not evaluate conditions or user-defined
// functions, and iterates only over known elements. Unknown values are represented as marks (package mark). If a value
// has several known candidates, all are considered.
package code

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/work"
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
	text   string
	key    string  // name of an element of an object, or of a named argument
	list   []value // elements
	isList bool
	file   string // path of an open file, or a path object
	clause bool   // an element that is the "for" of a comprehension

	added     []value // elements that the program may have added to the list
	reordered bool    // a position in list may not be the element's index
}

type program struct {
	Host
	meter  *work.Meter
	lang   string
	tokens []token
	at     int
	vars   map[string]value
	names  map[string]string // imported functions, by the names that the program gives them
	depth  int
	*limits

	connected bool     // to another machine
	emptied   []string // files that are open for writing, and to which nothing was written yet
	result    value    // of the last statement that was an expression
}

// limits is what a program shares with the expressions in its strings.
type limits struct {
	left    int  // bytes of text that the program may still produce
	tooDeep bool // a part was skipped

	choices map[mark.Mark]*choice
}

const (
	depthMax = 200
	textMax  = 512 << 10 // all text that a program produces

	loopHeadTokensMax = 6 // between for and in
)

// Language returns the language of a program by the name of its interpreter or by the extension of a file. It returns
// "" if [Follow] does not support the language.
func Language(name string) string {
	switch strings.TrimRight(name, "0123456789.") {
	case "python", "pypy", "ipython", "py", ".py", ".pyw":
		return "python"
	case "javascript", "typescript", "node", "nodejs", "bun", "deno", "tsx", "ts-node", "electron",
		".js", ".mjs", ".cjs", ".ts", ".mts", ".jsx", ".tsx", ".go", ".rs", ".java", ".kt", ".swift", ".c", ".cs":
		return "js"
	case "ruby", "irb", "jruby", ".rb", ".rake", "lua", ".lua", "elixir", ".exs", ".ex", "rscript", ".r", "julia",
		".jl":
		return "ruby"
	case "php", ".php":
		return "php"
	case "perl", ".pl", ".pm":
		return "perl"
	}
	return ""
}

// Follow goes through a program and passes its actions to the host. If the program is too long, it also reports
// unreadable code. The meter may be nil.
func Follow(source, lang string, h Host, meter *work.Meter) {
	p := program{
		Host:   h,
		meter:  meter,
		lang:   lang,
		tokens: scan(source, lang),
		vars:   map[string]value{},
		names:  map[string]string{},
		limits: &limits{left: textMax, choices: map[mark.Mark]*choice{}},
	}

	p.run()
	p.reportEmptiedFiles()
	if p.left < 0 || p.tooDeep || len(p.tokens) >= tokensMax {
		h.Code(mark.New(mark.Cut, ""))
	}
}

// spend counts text that the program produces and reports whether the limit allows it.
func (p *program) spend(size int) bool {
	p.meter.Spend(size)
	p.left -= size
	return p.left >= 0
}

func (p *program) run() {
	for p.at < len(p.tokens) && p.left >= 0 {
		before := p.at
		p.followStatement()
		if p.at == before {
			p.at++
		}
	}
}

// evalInterpolation evaluates an expression inside a string.
func (p *program) evalInterpolation(source string) value {
	p.meter.Spend(len(source))
	q := program{
		Host:   p.Host,
		meter:  p.meter,
		lang:   p.lang,
		tokens: scan(source, p.lang),
		vars:   p.vars,
		names:  p.names,
		depth:  p.depth + 10,
		limits: p.limits,
	}
	defer q.reportEmptiedFiles()
	return q.evalExpression()
}

func (p *program) peek(ahead int) token {
	if p.at+ahead < len(p.tokens) {
		return p.tokens[p.at+ahead]
	}
	return token{}
}

// accept skips the next token if it is one of the signs or words, and reports whether it was.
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

// followStatement follows an assignment, an import, the head of a loop or an expression. It skips other keywords.
func (p *program) followStatement() {
	first := p.peek(0)
	isCall := p.lang == "js" && p.peek(1).text == "(" // import("x")
	name, size := p.peekAssignment()

	switch {
	case first.isWord("def", "function", "func", "fn", "sub", "class", "interface", "package"):
		// Skip the name too, or the definition would look like a call.
		p.at += 2
	case first.isWord("import", "from", "use", "using") && !isCall:
		p.readImport()
	case first.isWord(skippedKeywords...):
		p.at++
	case first.isWord("for", "foreach"):
		p.followFor()
	case first.kind == word && size > 0:
		p.at += size
		p.vars[name] = p.evalExpression()
	case first.kind == word && p.peek(1).isSign("+=") && p.mayBeList(p.vars[first.text]):
		p.at += 2
		p.vars[first.text] = p.join(p.vars[first.text], p.evalExpression())
	default:
		p.result = p.evalExpression()
		if p.accept("as") { // with open(x) as f
			p.vars[p.peek(0).text] = p.result
		}
	}
}

var skippedKeywords = lexicon.List("skipped-keywords")

// readImport skips an import, and records the new names in it, as in "from shutil import rmtree as r".
func (p *program) readImport() {
	line := p.peek(0).line
	for p.at < len(p.tokens) && p.peek(0).line == line && p.peek(0).text != ";" {
		alias := p.peek(2)
		if p.peek(1).text == "as" && alias.kind == word && alias.line == line {
			p.names[alias.text] = p.peek(0).text
		}
		p.at++
	}
}

// peekAssignment recognizes the assignments "name =", "name: type =" and "name :=".
func (p *program) peekAssignment() (name string, size int) {
	name = p.peek(0).text
	switch next := p.peek(1); {
	case next.isSign("=", ":="):
		return name, 2
	case next.text == ":" && p.peek(2).kind == word && p.peek(3).text == "=" && p.peek(3).kind == sign:
		return name, 4
	}
	return "", 0
}

func unknownValue() value { return value{text: mark.New(mark.Some, "")} }

// join evaluates a + b, for strings and for lists.
func (p *program) join(a, b value) value {
	if items := p.knownItems(b); len(items) > 0 {
		return p.extendList(a, items...)
	}
	if a.isList && strings.Contains(b.file, "*") { // [name] + glob(pattern)
		return p.extendList(a, b)
	}

	if p.spend(len(a.text) + len(b.text)) {
		a.text += b.text
	}
	return a
}

// evalExpression evaluates operators from left to right, without precedence.
func (p *program) evalExpression() value {
	p.depth++
	if p.depth > depthMax || p.left < 0 {
		p.tooDeep = p.tooDeep || p.depth > depthMax
		p.depth--
		p.at++
		return unknownValue()
	}
	defer func() { p.depth-- }()

	result := p.evalOperand()
	for {
		t := p.peek(0)
		if t.kind != sign && t.kind != word {
			return result
		}

		switch t.text {
		case "+", "<<", ".":
			p.at++
			result = p.join(result, p.evalOperand())
		case "/":
			p.at++
			path := p.join(result, value{text: "/" + p.evalOperand().text}).text
			result = value{text: path, file: path}
		case "%":
			p.at++
			result = p.format(result, p.evalOperand())
		case "||", "??", "or":
			p.at++
			result = p.orElse(result, p.evalOperand())
		case "&&", "and":
			p.at++
			result = p.evalOperand()
		case "==", "!=", "===", "!==", "<", ">", "<=", ">=", "is", "in", "not", "instanceof", "=~":
			p.at++
			p.evalOperand()
			result = unknownValue()
		case "?":
			p.at++
			result = p.evalExpression()
			result = p.withOtherBranch(result, ":")
		case "if":
			if p.lang != "python" {
				return result
			}
			p.at++
			p.evalExpression()
			result = p.withOtherBranch(result, "else")
		default:
			return result
		}
	}
}

// orElse evaluates v || fallback.
func (p *program) orElse(v, fallback value) value {
	switch {
	case v.hasElements(), len(p.optionsOf(v)) > 1:
		return p.oneOf(v, fallback)
	case v.text == "" || mark.Has(v.text, mark.Unknown):
		return fallback
	}
	return v
}

// withOtherBranch returns either value of a conditional expression.
func (p *program) withOtherBranch(v value, separator string) value {
	if !p.accept(separator) {
		return v
	}
	return p.oneOf(v, p.evalExpression())
}

// format replaces the %s in a string in order.
func (p *program) format(v, args value) value {
	list := args.list
	if !args.isList {
		list = []value{args}
	}
	for _, a := range list {
		if strings.Contains(v.text, "%s") && p.spend(len(v.text)+len(a.text)) {
			v.text = strings.Replace(v.text, "%s", a.text, 1)
		}
	}
	return v
}

// evalComprehension sets the variable of [f(x) for x in list] before f(x) is followed. It returns f(x) for the elements
// after the first.
func (p *program) evalComprehension() []value {
	if p.lang != "python" {
		return nil
	}

	depth := 0
	for i := 0; ; i++ {
		p.meter.Spend(0)
		switch t := p.peek(i); {
		case t.kind == word && t.text == "for" && depth == 0:
			at := p.at
			p.at += i + 1
			name, items := p.readLoopHead()
			p.at = at
			return p.followLoop(name, items, func() []token { return p.tokens[at : at+i] })
		case t.kind == end:
			return nil
		case t.isSign("(", "[", "{"):
			depth++
		case t.isSign(")", "]", "}"):
			depth--
			if depth < 0 {
				return nil
			}
		}
	}
}

// readElements reads a list up to its closing bracket.
func (p *program) readElements(closing string) []value {
	later := p.evalComprehension()

	var list []value
	for p.at < len(p.tokens) && !p.accept(closing) {
		before := p.at
		// Braces may also be a block, which has loops and assignments.
		if closing == "}" && p.peek(0).isWord("for") && p.lang != "python" {
			p.followFor()
			continue
		}

		key := ""
		t := p.peek(0)
		assigns := closing == "}" && t.kind == word && p.peek(1).isSign("=")
		mayBeKey := t.kind == word || t.kind == text
		if mayBeKey && p.peek(1).isSign(":", "=", "=>") {
			key = t.text
			p.at += 2
		}

		v := p.evalExpression()
		v.key = key
		v.clause = t.isWord("for")
		list = append(list, v)
		if assigns {
			v.key = ""
			p.vars[key] = v
		}

		// Skip a token that begins no expression, or the loop would never end.
		p.accept(",")
		if p.at == before {
			p.at++
		}
	}

	if len(later) > 0 && len(list) > 0 {
		list[0] = p.anyOf(append(later, list[0]))
	}
	return list
}

// listLiteral reads a list after its opening bracket.
func (p *program) listLiteral() value {
	tokens := p.restOfBrackets()
	list := value{list: p.readElements("]"), isList: true}

	// [*a, *b] and [...a, ...b] have the elements of the inner lists.
	for i, t := range tokens {
		if t.isSign("*", ".") && (i == 0 || tokens[i-1].isSign(",")) {
			var inner []value
			for _, element := range list.list {
				inner = append(inner, p.knownItems(element)...)
			}
			return p.extendList(list, inner...)
		}
	}
	return list
}

// evalOperand evaluates a literal, a name or an expression in brackets, with the calls and indexes after it.
func (p *program) evalOperand() value {
	p.meter.Spend(0)

	t := p.peek(0)
	p.at++
	switch t.kind {
	case text:
		// In Ruby, Perl and PHP, backticks run a command.
		if t.quote == '`' && p.lang != "js" && p.lang != "python" {
			return p.evalPostfix("", p.runScript(p.interpolate(t)))
		}
		s := p.interpolate(t)
		return p.evalPostfix("", value{text: s, file: s})
	case number:
		return value{text: t.text}
	case word:
		switch t.text {
		case "not", "typeof", "delete", "void":
			p.evalExpression()
			return unknownValue()
		case "await", "new", "lambda", "return":
			return p.evalOperand()
		}

		if p.lang == "python" && t.text == "print" && p.peek(0).kind != sign {
			p.Print(p.evalExpression().text)
			return unknownValue()
		}

		v, known := p.vars[t.text]
		if !known {
			v = value{text: mark.New(mark.Unknown, "")}
		}

		name := cmp.Or(strings.TrimPrefix(t.text, "$"), "$")
		if original, ok := p.names[name]; ok {
			name = original
		}
		return p.evalPostfix(name, v)
	case sign:
		switch t.text {
		case "(":
			list := p.readElements(")")
			if len(list) == 1 {
				return p.evalPostfix("", list[0])
			}
			return p.evalPostfix("", value{list: list, isList: true})
		case "[":
			return p.evalPostfix("", p.listLiteral())
		case "{":
			return value{list: p.readElements("}"), isList: true}
		case "!":
			p.evalOperand()
			return unknownValue()
		case "-", "*", "&", "@", "...", "\\":
			return p.evalOperand()
		}

		// Any other sign belongs to the caller.
		p.at--
	}

	return value{}
}

// evalPostfix follows members, indexes and calls after a value. Its name grows with them, as in "a.b().c[]".
func (p *program) evalPostfix(name string, result value) value {
	for p.at < len(p.tokens) {
		p.meter.Spend(len(name) + max(len(result.text), len(result.file)) + len(result.list) + len(p.emptied))

		t := p.peek(0)
		next := p.peek(1)
		switch {
		case t.isSign(".", "?.", "::", "->") && next.kind == word:
			p.at += 2
			result = p.valueOfName(name, result)
			name += "." + next.text
			result = p.evalSelector(name, result)
		case t.isSign("("):
			p.at++
			result = p.callWithCallback(name, result)
			name += "()"
		case t.text == "{" && name == "ENV" && next.kind == word: // $ENV{HOME}
			p.at += 3
			result = value{text: p.Env(next.text)}
		case t.isSign("["), t.isSign("{") && name == "ENV":
			closing := "]"
			if t.text == "{" {
				closing = "}"
			}
			p.at++
			result = p.evalSubscript(name, result, closing)
			name += "[]"
		case t.kind == text && t.quote == '`' && p.isShellTag(name):
			p.at++
			result = p.runScript(p.interpolate(t))
		case p.lang == "ruby" && (t.isSign("{") || t.isWord("do")) && next.isSign("|"): // list.each { |x| … }
			p.followLoop(p.peek(2).text, result, func() []token { return p.blockTokens(t.indent) })
			return result
		case p.isCommandCall(name, t):
			args := p.restOfLine()
			return p.call(name, result, args)
		default:
			return p.valueOfName(name, result)
		}
	}
	return p.valueOfName(name, result)
}

// evalSubscript reads an index up to its closing bracket, and evaluates v[index] or the assignment to it.
func (p *program) evalSubscript(name string, v value, closing string) value {
	isSlice := p.lang == "python" && p.isSlice()
	isLiteral := p.peek(0).kind != word && p.peek(1).isSign(closing)
	index := p.readElements(closing)

	// Arithmetic is not evaluated. So -1, or i after i += 1, gives a number, but not the right one.
	if _, err := strconv.Atoi(firstText(index)); err == nil && !isLiteral && v.hasElements() {
		index = []value{unknownValue()}
	}

	switch {
	case isSlice && len(p.knownItems(v)) > 0:
		return p.extendList(v)
	case p.mayBeList(p.vars[name]) && p.accept("="):
		p.setElement(name, index)
		return unknownValue()
	}
	return p.evalIndex(name, v, index)
}

// isSlice reports whether the index that begins at the current token has a colon.
func (p *program) isSlice() bool {
	beforeColon := p.tokensUntil(func(ahead int) bool { return p.peek(ahead).isSign(":", "::") })
	return p.peek(len(beforeColon)).isSign(":", "::")
}

// evalSelector evaluates the last member in a name. Before a call with parentheses, it returns the object itself.
func (p *program) evalSelector(name string, object value) value {
	variable, ofEnvironment := strings.CutPrefix(name, "process.env.")
	switch {
	case ofEnvironment && !strings.Contains(variable, "."):
		return value{text: p.Env(variable)}
	case p.peek(0).text == "(":
		return object
	case p.lang == "ruby" && calls()[lastMember(name)] == "emptyTable": // User.delete_all
		return p.call(name, object, nil)
	}

	hasName := func(item value) bool { return item.key == lastMember(name) }
	if slices.ContainsFunc(p.knownItems(object), hasName) {
		return p.evalElement(object, lastMember(name))
	}
	return p.evalMember(name, object)
}

// isShellTag reports whether a name before a template string runs it in a shell, as in $`ls`.
func (p *program) isShellTag(name string) bool {
	return p.lang == "js" && (name == "$" || strings.HasSuffix(name, ".$") || name == "sh")
}

// restOfLine reads the arguments of a call without parentheses.
func (p *program) restOfLine() (args []value) {
	line := p.peek(0).line
	for p.at < len(p.tokens) && p.peek(0).line == line {
		args = append(args, p.evalExpression())
		if !p.accept(",") {
			break
		}
	}
	return args
}

// isCommandCall recognizes a call without parentheses, such as: system "ls".
func (p *program) isCommandCall(name string, next token) bool {
	needsParentheses := p.lang == "js" || p.lang == "python"
	if needsParentheses || name == "" || p.at == 0 || next.line != p.peek(-1).line {
		return false
	}
	if _, ok := calls()[lastMember(name)]; !ok {
		return false
	}
	return next.kind == text || (next.kind == word && !next.isWord("if", "unless", "do", "or", "and"))
}
