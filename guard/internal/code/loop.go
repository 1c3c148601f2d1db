package code

import "maps"

// forStatement follows the head of a loop, from the word "for".
func (p *program) forStatement() {
	indent := p.peek(0).indent
	p.at++

	name, items := p.loopHead()
	p.loop(name, items, func() []token {
		p.accept(")")
		return p.body(indent)
	})
}

// loopHead reads "name in items". The name is empty if the loop has another form.
func (p *program) loopHead() (name string, items value) {
	for i := 1; i < loopHeadTokensMax; i++ {
		if p.peek(i).isWord("in", "of", "as") {
			name = p.peek(i - 1).text
			p.at += i + 1
			return name, p.expression()
		}
	}
	return "", value{}
}

// loop follows the body once for each element of a list but the first. It then sets the variable to the first element,
// and leaves that round to the caller.
func (p *program) loop(name string, items value, body func() []token) {
	if name == "" {
		return
	}

	if later := laterItems(items); len(later) > 0 {
		tokens := body()
		for _, item := range later {
			// Each round counts toward the limit, which Follow reports.
			if !p.spend(len(tokens) + len(p.vars) + 1) {
				break
			}

			round := *p
			round.tokens = tokens
			round.at = 0
			round.depth += 10
			round.emptied = nil
			round.vars = maps.Clone(p.vars)
			round.vars[name] = item
			round.run()
			round.finish()
		}
	}
	p.vars[name] = itemOf(items)
}

// laterItems returns the elements of a literal list after the first. A comprehension has none.
func laterItems(items value) []value {
	if len(items.list) < 2 || items.list[1].clause {
		return nil
	}
	return items.list[1:]
}

// body returns the tokens of the block that begins at the current token. indent is that of the loop's own line.
func (p *program) body(indent int) []token {
	inBraces := p.peek(0).isSign("{")
	return p.until(func(i int) bool {
		t := p.peek(i)
		if i == 0 || inBraces {
			return i > 0
		}

		isOutdented := t.leads && t.indent <= indent && !p.peek(i-1).isSign(`\`)
		return isOutdented && (p.lang != "ruby" || t.isWord("end"))
	})
}

// restOfBrackets returns the tokens up to the bracket that closes the current one.
func (p *program) restOfBrackets() []token { return p.until(func(int) bool { return false }) }

// until returns the tokens from the current one to the end of the brackets around it, or to an earlier token outside
// of inner brackets for which ends is true.
func (p *program) until(ends func(ahead int) bool) []token {
	rest := p.tokens[min(p.at, len(p.tokens)):]
	depth := 0
	for i, t := range rest {
		p.meter.Spend(0)
		if depth == 0 && (t.isSign(")", "]", "}") || ends(i)) {
			return rest[:i]
		}

		switch {
		case t.isSign("(", "[", "{"):
			depth++
		case t.isSign(")", "]", "}"):
			depth--
		}
	}
	return rest
}
