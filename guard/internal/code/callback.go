package code

import (
	"strings"

	"github.com/bizra/bizra/guard/mark"
)

// callWithCallback reads the arguments of a call, and follows it. If the first one is a function, the call counts as a
// loop: over the object in list.forEach(f), or over the second argument in map(f, list).
func (p *program) callWithCallback(name string, receiver value) value {
	parameter := p.firstParameter()
	function := p.deleterReference()
	if parameter == "" && function == "" {
		args := p.readElements(")")
		p.changeList(name, args)
		return p.call(name, receiver, args)
	}

	items := receiver
	if !receiver.isList && receiver.file == "" && p.lang != "js" {
		items = p.secondArgument()
	}

	var later []value
	if parameter != "" {
		later = p.followLoop(parameter, items, p.restOfBrackets)
	} else {
		for _, item := range p.loopValues(items) {
			p.spend(len(item.text) + 1)
			p.call(function, value{}, []value{{text: item.text, file: item.file}})
		}
	}

	args := p.readElements(")")
	result := p.call(name, receiver, args)
	if lastMember(name) == "map" && parameter != "" && p.lang == "js" && len(args) > 0 {
		result = args[len(args)-1] // the body
		result.key = ""
		if len(later) > 0 {
			result = value{isList: true, list: append([]value{result}, later...), reordered: true}
		}
	}
	return result
}

// firstParameter returns the first parameter of the function that is defined at the current token, or "".
func (p *program) firstParameter() string {
	at := 0
	if p.peek(at).isWord("async") {
		at++
	}

	switch first := p.peek(at); {
	case first.isWord("lambda"):
		return p.peek(at + 1).text
	case first.isWord("function") && p.peek(at+1).isSign("("):
		return p.peek(at + 2).text
	case first.isWord("function"):
		return p.peek(at + 3).text // after its name
	case first.kind == word && p.peek(at+1).isSign("=>") && p.lang == "js":
		return first.text
	case !first.isSign("(") || p.peek(at+1).kind != word:
		return ""
	}

	// An arrow function has only names and types between its parentheses.
	closing := at + 1
	for p.peek(closing).kind == word || p.peek(closing).isSign(",", ":") {
		closing++
	}
	if p.peek(closing).isSign(")") && p.peek(closing+1).isSign("=>") {
		return p.peek(at + 1).text
	}
	return ""
}

// deleterReference returns the name of a function that deletes, if the current argument is nothing but that name.
func (p *program) deleterReference() string {
	size := 1
	for p.peek(size-1).kind == word && p.peek(size).isSign(".") {
		size += 2
	}

	function := p.peek(size - 1)
	action := calls()[function.text]
	if function.kind != word || !p.peek(size).isSign(",", ")") || (action != "unlink" && action != "removeTree") {
		return ""
	}

	var name strings.Builder
	for i := range size {
		name.WriteString(p.peek(i).text)
	}
	return name.String()
}

// secondArgument evaluates the argument after the current one, without moving on.
func (p *program) secondArgument() value {
	start := p.at
	defer func() { p.at = start }()

	for depth := 0; depth >= 0 && p.at < len(p.tokens); p.at++ {
		p.meter.Spend(0)
		switch t := p.peek(0); {
		case t.isSign("(", "[", "{"):
			depth++
		case t.isSign(")", "]", "}"):
			depth--
		case t.isSign(",") && depth == 0:
			p.at++
			return p.evalExpression()
		}
	}
	return value{text: mark.New(mark.Unknown, "")}
}
