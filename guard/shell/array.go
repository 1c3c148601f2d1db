package shell

import (
	"slices"
	"strconv"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
)

// choice counts the rounds of [Shell.eachElement].
type choice struct{ round, rounds int }

// eachElement calls follow once for each element that an unknown index in its words may select. Several such indexes
// advance together, as they do in parallel arrays.
func (s *Shell) eachElement(follow func()) {
	outer := s.choice
	defer func() { s.choice = outer }()

	c := &choice{rounds: 1}
	s.choice = c
	follow()
	for c.round = 1; c.round < c.rounds && s.step(); c.round++ {
		follow()
	}
}

// expandElement evaluates ${a[index]}. If it cannot tell which element that is, it returns that of the current round,
// or all of them outside of [Shell.eachElement]. Without an index it cannot tell either: see [Shell.assignedValues].
func (s *Shell) expandElement(name string, values []string, index syntax.ArithmExpr) []string {
	if len(values) < 2 {
		return values
	}
	if at, ok := s.resolveIndex(name, index); ok && at < len(values) {
		return values[at : at+1]
	}
	if s.choice == nil {
		return values
	}

	at := s.choose(len(values))
	return values[at : at+1]
}

// choose returns the position among count elements that the current round tries. Outside of [Shell.eachElement], it
// returns 0.
func (s *Shell) choose(count int) int {
	if s.choice == nil || count == 0 {
		return 0
	}

	s.choice.rounds = max(s.choice.rounds, count)
	return s.choice.round % count
}

// resolveIndex resolves an index into the array name. It reports false unless the index is a literal number or the
// variable of an enclosing for loop. Other variables are unreliable: the guard evaluates a while loop only once, so it
// sees only the first value of a counter.
func (s *Shell) resolveIndex(name string, index syntax.ArithmExpr) (at int, ok bool) {
	word, isWord := index.(*syntax.Word)
	if !isWord || len(word.Parts) != 1 || s.Past[sparse+name] {
		return 0, false
	}

	variable := word.Lit()
	if param, isParam := word.Parts[0].(*syntax.ParamExp); isParam && param.Short && param.Index == nil {
		variable, _, _ = s.variableOf(param)
	}
	if !slices.Contains(s.counters, variable) {
		return literalNumber(word)
	}

	at, err := strconv.Atoi(s.Get(variable))
	return at, err == nil && at >= 0
}

// changedBy returns the variable that an arithmetic operator such as ++ or += changes, or "".
func changedBy(node syntax.Node) string {
	var target syntax.ArithmExpr
	switch node := node.(type) {
	case *syntax.UnaryArithm:
		if node.Op == syntax.Inc || node.Op == syntax.Dec {
			target = node.X
		}
	case *syntax.BinaryArithm:
		operator := node.Op.String()
		if strings.HasSuffix(operator, "=") && !match.In(operator, "==", "!=", "<=", ">=") {
			target = node.X
		}
	}

	if word, ok := target.(*syntax.Word); ok {
		return word.Lit()
	}
	return ""
}

// Prefixes of an array's name in [Call.Past].
const (
	sparse   = "sparse "   // a position may not be the element's index
	shuffled = "shuffled " // the order of the elements is unknown too
)

// setShuffled records that the order and the indexes of an array's elements are unknown.
func (s *Shell) setShuffled(name string) {
	s.Past[sparse+name] = true
	s.Past[shuffled+name] = true
}

// expandList evaluates ${a[@]}, ${a[@]:1:2} and ${@:2}. The first element may become a command, so if it is uncertain
// which one that is, each round tries another. An unknown length is ignored.
func (s *Shell) expandList(name string, values []string, by *syntax.Slice) []string {
	switch {
	case s.Past[shuffled+name]:
		at := s.choose(len(values))
		values = slices.Concat(values[at:], values[:at])
	case by != nil:
		values = values[s.sliceStart(name, by.Offset, len(values)):]
	}

	if by == nil {
		return values
	}
	if length, ok := literalNumber(by.Length); ok {
		values = values[:min(length, len(values))]
	}
	return values
}

// sliceStart returns the start position of a slice in a list of count elements.
func (s *Shell) sliceStart(name string, offset syntax.ArithmExpr, count int) int {
	if s.Past[sparse+name] {
		return s.choose(count)
	}

	if negative, ok := offset.(*syntax.UnaryArithm); ok && negative.Op == syntax.Minus {
		if fromEnd, ok := literalNumber(negative.X); ok {
			return max(count-fromEnd, 0)
		}
	}

	from, ok := literalNumber(offset)
	if !ok {
		return s.choose(count)
	}
	if name == "@" || name == "*" { // arguments count from 1
		from = max(from-1, 0)
	}
	return min(from, count)
}

// literalNumber returns an expression that is only digits.
func literalNumber(x syntax.ArithmExpr) (number int, ok bool) {
	word, isWord := x.(*syntax.Word)
	if !isWord {
		return 0, false
	}

	number, err := strconv.Atoi(word.Lit())
	return number, err == nil && number >= 0
}

// assignedValues returns the possible values of a variable after an assignment. If i is unknown, d=${a[i]} gives d
// every element of a.
func (s *Shell) assignedValues(name string, assign *syntax.Assign) (values []string) {
	if assign.Array != nil {
		return s.assignedArray(name, assign)
	}

	before := s.vars[name]
	s.eachElement(func() {
		value := ""
		if assign.Append && len(before) > 0 {
			value = s.expandElement(name, before, assign.Index)[0]
		}
		values = append(values, value+s.expandWord(assign.Value))
	})

	if assign.Index == nil {
		return values
	}
	return s.withElement(name, assign.Index, values)
}

// assignedArray returns the elements of an array after a=(…) or a+=(…).
func (s *Shell) assignedArray(name string, assign *syntax.Assign) (values []string) {
	rounds := 0
	hasIndexes := false
	s.eachElement(func() {
		rounds++
		for _, e := range assign.Array.Elems {
			hasIndexes = hasIndexes || e.Index != nil
			if e.Value != nil {
				values = append(values, s.expandFields([]*syntax.Word{e.Value})...)
			}
		}
	})

	// Each round may repeat all elements, which would square the size of a copied array.
	if rounds > 1 {
		slices.Sort(values)
		values = slices.Compact(values)
	}

	if rounds > 1 || hasIndexes {
		s.setShuffled(name)
	} else if !assign.Append {
		delete(s.Past, shuffled+name)
	}

	if assign.Append {
		return slices.Concat(s.vars[name], values)
	}
	return values
}

// Assign sets a variable or an array element on behalf of a builtin such as read. target is NAME or NAME[INDEX].
func (s *Shell) Assign(target string, values ...string) {
	name, index := splitTarget(target)
	if index != nil {
		values = s.withElement(name, index, values)
	}
	s.storeVariable(name, values)
}

// Unset removes a variable or one of its elements. target is NAME or NAME[INDEX].
func (s *Shell) Unset(target string) {
	name, index := splitTarget(target)
	values, isSet := s.vars[name]
	if !isSet {
		return
	}
	s.SpendOn(values...)

	// Keep the old values as candidates: the variable may be read-only, or unset may run in a background subshell.
	if index == nil {
		s.Set(name, slices.Concat(values, []string{mark.New(mark.Unset, name)})...)
		s.setShuffled(name)
		return
	}

	at, ok := s.resolveIndex(name, index)
	if !ok || at >= len(values) {
		s.setShuffled(name)
		return
	}
	s.Set(name, slices.Concat(values[:at], values[at+1:])...)
	s.Past[sparse+name] = true
}

// splitTarget splits NAME[INDEX]. The index is nil if there is none.
func splitTarget(target string) (name string, index syntax.ArithmExpr) {
	name, rest, isElement := strings.Cut(target, "[")
	if !isElement {
		return name, nil
	}
	return name, &syntax.Word{Parts: []syntax.WordPart{&syntax.Lit{Value: strings.TrimSuffix(rest, "]")}}}
}

// withElement returns an array after an assignment to one element, which has one of the values.
func (s *Shell) withElement(name string, index syntax.ArithmExpr, values []string) []string {
	before := s.vars[name]
	s.SpendOn(before...)
	if at, ok := s.resolveIndex(name, index); ok && at <= len(before) && len(values) == 1 {
		return slices.Concat(before[:at], values, before[min(at+1, len(before)):])
	}

	// Each value of a[$i]+=x contains an old one. Keeping both would double the array each time.
	s.setShuffled(name)
	if len(values) > 1 && len(values) == len(before) {
		return values
	}

	all := slices.Concat(before, values)
	slices.Sort(all)
	return slices.Compact(all)
}
