package code

import (
	"maps"
	"slices"
)

// followFor follows a loop, from the word "for". It leaves a body that has only one round to the caller.
func (p *program) followFor() {
	indent := p.peek(0).indent
	p.at++

	name, items := p.readLoopHead()
	if name == "" {
		return
	}

	rounds := p.loopValues(items)
	if len(rounds) == 1 {
		p.vars[name] = rounds[0]
		return
	}

	p.accept(")")
	body := p.blockTokens(indent)
	p.repeatBody(name, rounds, body)
	p.at += len(body)
}

// readLoopHead reads "name in items". The name is empty if the loop has another form.
func (p *program) readLoopHead() (name string, items value) {
	for i := 1; i < loopHeadTokensMax; i++ {
		if p.peek(i).isWord("in", "of", "as") {
			name = p.peek(i - 1).text
			p.at += i + 1
			return name, p.evalExpression()
		}
	}
	return "", value{}
}

// followLoop follows the body once for each element of a list but the first, and returns the values of those rounds. It
// then sets the variable to the first element, and leaves that round to the caller.
func (p *program) followLoop(name string, items value, body func() []token) (results []value) {
	if name == "" {
		return nil
	}

	rounds := p.loopValues(items)
	if len(rounds) > 1 {
		results = p.repeatBody(name, rounds[1:], body())
	}
	p.vars[name] = rounds[0]
	return results
}

// repeatBody follows a body once for each item, and returns the value of each round. After that, a variable may have
// the value that any round gave it.
func (p *program) repeatBody(name string, items []value, body []token) (results []value) {
	assigned := map[string][]value{}
	for _, item := range items {
		// Each round counts toward the limit, which Follow reports.
		if !p.spend(len(body) + len(p.vars) + 1) {
			break
		}

		round := *p
		round.tokens = body
		round.at = 0
		round.depth += 10
		round.vars = maps.Clone(p.vars)
		round.vars[name] = item
		round.run()

		results = append(results, round.result)
		p.connected = round.connected
		p.emptied = round.emptied
		for variable, v := range round.vars {
			if !v.isSame(p.vars[variable]) {
				assigned[variable] = append(assigned[variable], v)
			}
		}
	}

	for _, variable := range slices.Sorted(maps.Keys(assigned)) {
		p.vars[variable] = p.mergeRounds(p.vars[variable], assigned[variable])
	}
	return results
}

// isSame reports whether a variable is unchanged. Lists are never changed in place.
func (v value) isSame(before value) bool {
	sameList := len(v.list) == len(before.list) && (len(v.list) == 0 || &v.list[0] == &before.list[0])
	sameAdded := len(v.added) == len(before.added) && (len(v.added) == 0 || &v.added[0] == &before.added[0])
	sameScalar := v.text == before.text && v.file == before.file
	sameElements := sameList && sameAdded && v.reordered == before.reordered
	return sameScalar && sameElements
}

// mergeRounds returns the value of a variable that had the given values after the rounds of a loop.
func (p *program) mergeRounds(before value, after []value) value {
	var added []value
	for _, v := range after {
		hasGrown := before.isList && v.isList && len(v.added) > len(before.added) && len(v.list) == len(before.list)
		if !hasGrown {
			if before.text != "" || before.hasElements() {
				after = append(after, before)
			}
			return p.anyOf(after)
		}
		added = append(added, v.added[len(before.added):]...)
	}
	return p.extendList(before, added...)
}

// blockTokens returns the tokens of the block that begins at the current token. indent is that of the loop's own line.
func (p *program) blockTokens(indent int) []token {
	inBraces := p.peek(0).isSign("{")
	return p.tokensUntil(func(i int) bool {
		t := p.peek(i)
		if i == 0 || inBraces {
			return i > 0
		}

		isOutdented := t.leads && t.indent <= indent && !p.peek(i-1).isSign(`\`)
		return isOutdented && (p.lang != "ruby" || t.isWord("end"))
	})
}

// restOfBrackets returns the tokens up to the bracket that closes the current one.
func (p *program) restOfBrackets() []token { return p.tokensUntil(func(int) bool { return false }) }

// tokensUntil returns the tokens from the current one to the end of the brackets around it, or to an earlier token
// outside of inner brackets for which ends is true.
func (p *program) tokensUntil(ends func(ahead int) bool) []token {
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
