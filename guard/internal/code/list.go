package code

import (
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
)

func (v value) hasElements() bool { return len(v.list)+len(v.added) > 0 }

// literalItems returns the elements between the brackets of a list. A comprehension has one, which stands for all.
func literalItems(v value) []value {
	if len(v.list) > 1 && v.list[1].clause {
		return v.list[:1]
	}
	return v.list
}

// knownItems returns every element that a value may have.
func (p *program) knownItems(v value) (items []value) {
	for _, option := range p.optionsOf(v) {
		p.meter.Spend(len(option.list) + len(option.added))
		items = append(items, literalItems(option)...)
		items = append(items, option.added...)
	}
	return items
}

// loopValues returns the values for which the body of a loop is followed. There is at least one.
func (p *program) loopValues(items value) []value {
	literal := literalItems(items)
	if len(literal) > 0 && len(items.added) == 0 {
		return literal
	}

	// Computed elements share one round, so that only the calls that use them are repeated.
	computed := p.knownItems(items)[len(literal):]
	for _, option := range p.optionsOf(items) {
		if !option.isList || !option.hasElements() {
			computed = append(computed, fileOf(value{text: option.text, file: option.file}))
		}
	}
	return append(slices.Clip(literal), p.oneOf(computed...))
}

// fileOf returns any file of a directory.
func fileOf(v value) value {
	if v.file != "" && !strings.HasSuffix(v.file, "*") {
		return value{text: v.file + "/*", file: v.file + "/*"}
	}
	return v
}

// evalElement evaluates v[key]. If it cannot tell which element that is, it may be any.
func (p *program) evalElement(v value, key string) value {
	items := p.knownItems(v)
	if len(items) == 0 {
		if mark.Has(v.text, mark.Secrets) && len(key) < 3 { // only the first characters
			return unknownValue()
		}
		return v
	}

	at, err := strconv.Atoi(key)
	literal := literalItems(v)
	isPosition := err == nil && at >= 0 && at < len(literal)
	if isPosition && !v.reordered && literal[at].key == "" {
		return literal[at]
	}

	// An element under a computed key may have replaced the one that was asked for.
	isNamed := func(item value) bool { return item.key != "" && item.key == key }
	if !mark.Has(key) && slices.ContainsFunc(items, isNamed) {
		items = slices.DeleteFunc(items, func(item value) bool { return item.key != "" && !isNamed(item) })
	}
	return p.anyOf(items)
}

// anyOf returns one of the elements, without its key.
func (p *program) anyOf(items []value) value {
	result := p.oneOf(items...)
	result.key = ""
	return result
}

// mayBeList reports whether a value is a list, or a choice with one.
func (p *program) mayBeList(v value) bool {
	return slices.ContainsFunc(p.optionsOf(v), func(option value) bool { return option.isList })
}

// extendList returns a list that may have more elements, and another order.
func (p *program) extendList(list value, items ...value) value {
	p.meter.Spend(len(list.added) + len(items))
	if options := slices.Clone(p.optionsOf(list)); len(options) > 1 {
		for i, option := range options {
			options[i] = p.extendList(option, items...)
		}
		return p.oneOf(options...)
	}

	list.added = append(slices.Clip(list.added), items...)
	list.reordered = true
	return list
}

// followListMethod follows a call that picks an element of a list, or returns the list in another order.
func (p *program) followListMethod(name string, receiver value, args []value) (result value, ok bool) {
	list := receiver
	if !receiver.hasElements() && len(args) > 0 {
		list = args[0]
	}
	if !list.hasElements() {
		return value{}, false
	}

	switch function := lastMember(name); {
	case function == "get" && receiver.hasElements() && len(args) > 0 && !strings.HasPrefix(args[0].text, "http"):
		return p.evalElement(list, args[0].text), true
	case match.In(function, "choice", "pop", "shift", "at", "next", "min", "max", "find", "sample", "first", "last"):
		return p.anyOf(p.knownItems(list)), true
	case match.In(function, "sorted", "reversed", "set", "tuple", "enumerate", "iter", "values", "Set",
		"sort", "reverse", "toSorted", "toReversed", "filter", "slice"):
		return p.extendList(list), true
	case function == "concat" && receiver.hasElements():
		for _, arg := range args {
			list = p.extendList(list, p.loopValues(value{list: arg.list, added: arg.added, text: arg.text})...)
		}
		return list, true
	}
	return value{}, false
}

// changeList follows a method that changes the list in a variable, such as names.append(x).
func (p *program) changeList(name string, args []value) {
	variable, method, _ := strings.Cut(name, ".")
	list := p.vars[variable]
	if !p.mayBeList(list) {
		return
	}

	switch method {
	case "append", "push", "add", "insert", "unshift":
		p.vars[variable] = p.extendList(list, args...)
	case "extend", "update":
		for _, arg := range args {
			p.vars[variable] = p.extendList(p.vars[variable], p.knownItems(arg)...)
		}
	case "pop", "shift", "remove", "splice", "sort", "reverse":
		p.vars[variable] = p.extendList(list)
	}
}

// setElement follows the rest of the assignment variable[key] = value.
func (p *program) setElement(variable string, index []value) {
	item := p.evalExpression()
	item.key = ""
	if key := firstText(index); !mark.Has(key) && strings.Trim(key, "0123456789") != "" {
		item.key = key
	}
	p.vars[variable] = p.extendList(p.vars[variable], item)
}
