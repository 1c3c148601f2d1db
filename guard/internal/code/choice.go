package code

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/internal/work"
	"github.com/bizra/bizra/guard/mark"
)

// A choice is a value that is one of several known ones, such as list[i]. A mark stands for it, so it passes through
// variables, strings and paths like any other text. A call that receives it is followed once for each option.
type choice struct {
	text    string // its mark, followed by that of a secret in an option
	options []value
}

const (
	roundCost = 64 // in bytes of text

	// spareBytesMax limits the text in all rounds of a call for choices in values that the call does not act on.
	spareBytesMax = 16 << 10
)

// oneOf returns a value that may be any of the given ones.
func (p *program) oneOf(values ...value) value {
	var options []value
	seen := map[[2]string]bool{}
	for _, v := range values {
		for _, option := range p.optionsOf(v) {
			p.meter.Spend(len(option.text))
			plain := [2]string{option.text, option.file}
			if option.hasElements() || !seen[plain] {
				options = append(options, option)
			}
			seen[plain] = seen[plain] || !option.hasElements()
		}
	}

	switch len(options) {
	case 0:
		return value{}
	case 1:
		return options[0]
	}

	id := mark.Mark{Kind: mark.Some, Detail: "choice:" + strconv.Itoa(len(p.choices))}

	// The mark of a secret must reach a call even if that is not followed for each option.
	text := id.String()
	for _, option := range options {
		if secret, ok := mark.First(option.text, mark.Secrets, mark.Token); ok {
			text += secret.String()
			break
		}
	}

	p.choices[id] = &choice{text, options}
	return value{text: text, file: text}
}

// optionsOf returns the options of a value that is a choice, or else the value itself.
func (p *program) optionsOf(v value) []value {
	m, _ := mark.First(v.text)
	if c := p.choices[m]; c != nil && c.text == v.text && !v.hasElements() {
		return c.options
	}
	return []value{v}
}

// choicesIn returns the distinct choices in values and their elements.
func (p *program) choicesIn(values []value) (found []*choice) {
	if len(p.choices) == 0 {
		return nil
	}

	var search func(values []value)
	search = func(values []value) {
		for _, v := range values {
			p.meter.Spend(len(v.text) + len(v.file) + len(found))
			for _, m := range mark.Parts(v.text + v.file) {
				if m == nil {
					continue
				}
				if c := p.choices[*m]; c != nil && !slices.Contains(found, c) {
					found = append(found, c)
				}
			}
			search(v.list)
			search(v.added)
		}
	}

	search(values)
	return found
}

// choose returns the values with an option in place of a choice.
func (p *program) choose(values []value, c *choice, option value) []value {
	p.meter.SpendEach(len(values), work.ItemCost)
	chosen := slices.Clone(values)
	for i, v := range chosen {
		if v.text == c.text && !v.hasElements() {
			chosen[i] = option
			chosen[i].key = v.key
			continue
		}

		chosen[i].text = p.meter.ReplaceAll(v.text, c.text, option.text)
		chosen[i].file = p.meter.ReplaceAll(v.file, c.text, cmp.Or(option.file, option.text))
		chosen[i].list = p.choose(v.list, c, option)
		chosen[i].added = p.choose(v.added, c, option)
	}
	return chosen
}

// eachOption calls follow for every combination of the choices that pending finds in the values. It returns one of the
// results. Each round counts toward the limit, which [Follow] reports.
func (p *program) eachOption(values []value, pending func([]value) []*choice, follow func([]value) value) value {
	choices := pending(values)
	if len(choices) == 0 {
		return follow(values)
	}

	// An option contains only earlier choices, so the recursion ends.
	var results []value
	for _, option := range choices[0].options {
		if !p.spend(roundCost + len(option.text)) {
			return unknownValue()
		}
		results = append(results, p.eachOption(p.choose(values, choices[0], option), pending, follow))
	}
	return p.oneOf(results...)
}

// call follows a call of a function for each option of its object and its arguments. receiver is the object if it is a
// method.
func (p *program) call(name string, receiver value, args []value) value {
	values := append([]value{receiver}, args...)
	if len(p.choicesIn(values)) == 0 {
		return p.callOnce(name, receiver, args)
	}

	// A program that only prints or stores many combinations must not use up the limit.
	pending := func(values []value) []*choice {
		all := p.choicesIn(values)
		if p.left > textMax*3/4 && costOf(all, values) <= spareBytesMax {
			return all
		}
		return p.choicesIn(targetValues(name, values))
	}

	written := &writes{Host: p.Host, texts: map[string][]string{}}
	p.Host = written
	result := p.eachOption(values, pending, func(values []value) value {
		return p.callOnce(name, values[0], values[1:])
	})

	p.Host = written.Host
	for _, path := range written.paths {
		p.Write(path, p.meter.Join(written.texts[path], "\n"))
	}
	return result
}

// writes collects what the rounds of one call write. Otherwise a file would have only the text of the last round.
type writes struct {
	Host
	paths []string
	texts map[string][]string
}

func (w *writes) Write(path, text string) {
	if w.texts[path] == nil {
		w.paths = append(w.paths, path)
	}
	w.texts[path] = append(w.texts[path], text)
}

// costOf estimates the text in the rounds for all combinations. It stops counting above [spareBytesMax].
func costOf(choices []*choice, values []value) int {
	cost := roundCost
	for _, v := range values {
		cost += len(v.text)
	}
	for _, c := range choices {
		cost = min(cost, spareBytesMax+1) * min(len(c.options), spareBytesMax)
	}
	return cost
}

// targetValues returns the values that say what a call acts on. The first value is its object, and the rest its
// arguments.
func targetValues(name string, values []value) []value {
	function := lastMember(name)
	switch action := calls()[function]; {
	case match.In(action, "unlink", "removeTree", "move", "copyFile", "run", "evaluate", "getenv", "emptyTable"),
		match.In(function, "run", "call", "copy", "expanduser"), name == "os.replace":
		return values
	case action == "write" && len(values) == 2: // path.write_text(text)
		return values[:1]
	case match.In(action, "write", "open", "read", "send", "database", "decode"), name == "File.write":
		return values[:min(2, len(values))]
	}
	return nil
}

// runScript runs a text in a shell, once for each option.
func (p *program) runScript(text string) value {
	return p.eachOption([]value{{text: text}}, p.choicesIn, func(values []value) value {
		return value{text: p.Script(values[0].text)}
	})
}
