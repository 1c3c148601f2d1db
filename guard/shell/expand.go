package shell

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/guard/internal/work"
	"github.com/bizra/bizra/guard/mark"
)

// expansion collects the fields that words expand to.
type expansion struct {
	s      *Shell
	fields []string
	field  strings.Builder
	begun  bool // the field exists even if it is empty
}

// expandFields expands words as a shell does before it runs a command. It does not expand wildcards.
func (s *Shell) expandFields(words []*syntax.Word) []string {
	e := expansion{s: s}
	for _, w := range words {
		s.splitBraces(w)
		for _, parts := range s.expandBraces(w.Parts) {
			e.addParts(parts, false)
			e.endField()
		}

		if s.exhausted {
			break
		}
	}

	return e.fields
}

// expandWord expands a word to a single string, as in an assignment.
func (s *Shell) expandWord(w *syntax.Word) string {
	if w == nil {
		return ""
	}
	e := expansion{s: s}
	e.addParts(w.Parts, true)

	// The elements of "$@" and "${a[*]}" have become fields.
	return s.clip(strings.Join(append(e.fields, e.field.String()), " "))
}

// splitBraces charges for [syntax.SplitBraces], which may copy all pieces of a word for each open brace.
func (s *Shell) splitBraces(word *syntax.Word) {
	opened := 0
	size := len(word.Parts)
	for _, part := range word.Parts {
		if literal, ok := part.(*syntax.Lit); ok {
			opened += strings.Count(literal.Value, "{")
			size += len(literal.Value)
		}
	}

	s.SpendEach(4*opened, size)
	syntax.SplitBraces(word)
}

// alternativesMax limits the expansion of one word with braces.
const alternativesMax = 64

// expandBraces expands the braces of a word, and reports if there are too many results.
func (s *Shell) expandBraces(parts []syntax.WordPart) (all [][]syntax.WordPart) {
	at := slices.IndexFunc(parts, isBrace)
	if at >= 0 && !slices.ContainsFunc(parts[at+1:], isBrace) {
		// A single sequence multiplies with nothing, so it may be longer.
		if brace, ok := parts[at].(*syntax.BraceExp); ok && brace.Sequence {
			for _, element := range braceElements(brace, numbersMax) {
				s.SpendEach(len(parts), work.ItemCost)
				all = append(all, slices.Concat(parts[:at], element.Parts, parts[at+1:]))
			}
			return all
		}
	}

	all = s.braceAlternatives(parts)
	if len(all) == alternativesMax {
		s.exhaust()
	}
	return all
}

func isBrace(part syntax.WordPart) bool {
	_, ok := part.(*syntax.BraceExp)
	return ok
}

// braceAlternatives returns the alternatives of a word with {a,b} and {1..3}, at most [alternativesMax].
func (s *Shell) braceAlternatives(parts []syntax.WordPart) [][]syntax.WordPart {
	all := [][]syntax.WordPart{nil}
	for _, part := range parts {
		s.SpendEach(len(all), work.ItemCost)
		brace, ok := part.(*syntax.BraceExp)
		if !ok {
			for i := range all {
				all[i] = append(all[i], part)
			}
			continue
		}

		var tails [][]syntax.WordPart
		for _, elem := range braceElements(brace, combinedNumbersMax) {
			tails = append(tails, s.braceAlternatives(elem.Parts)...)
			if len(tails) >= alternativesMax {
				break
			}
		}
		all = s.combine(all, tails)
	}
	return all
}

// combine joins each head with each tail, up to [alternativesMax] words.
func (s *Shell) combine(heads, tails [][]syntax.WordPart) (words [][]syntax.WordPart) {
	for _, head := range heads {
		for _, tail := range tails {
			if len(words) < alternativesMax {
				s.SpendEach(len(head)+len(tail), work.ItemCost/4)
				words = append(words, slices.Concat(head, tail))
			}
		}
	}
	return words
}

// Limits of a sequence such as {1..1000}.
const (
	numbersMax         = 256
	combinedNumbersMax = 16 // in a word with other braces
)

// skippedNumbers is the value that replaces the numbers of a count beyond a limit. It is unknown, like the output of
// seq. [Shell.Program] reports a script that has it in its name.
var skippedNumbers = mark.New(mark.Some, "count:skipped")

// braceElements returns the elements of a brace expression. If a sequence has more than limit, the last element is
// [skippedNumbers].
func braceElements(brace *syntax.BraceExp, limit int) (all []*syntax.Word) {
	if !brace.Sequence || len(brace.Elems) < 2 {
		return brace.Elems
	}

	add := func(text string) {
		all = append(all, &syntax.Word{Parts: []syntax.WordPart{&syntax.Lit{Value: text}}})
	}
	from, to, spell := sequenceBounds(brace.Elems[0].Lit(), brace.Elems[1].Lit())
	step := int64(1)
	if len(brace.Elems) > 2 {
		given, _ := strconv.ParseInt(brace.Elems[2].Lit(), 10, 32) // the nearest value, if it is too large
		step = max(given, -given, 1)
	}
	if to < from {
		step = -step
	}

	count := (to-from)/step + 1
	for i := range min(count, int64(limit)) {
		add(spell(from + i*step))
	}
	if count > int64(limit) {
		all = all[:limit-1]
		add(skippedNumbers)
	}
	return all
}

// sequenceBounds returns the ends of a sequence of numbers or letters, and a function that spells an element.
func sequenceBounds(first, last string) (from, to int64, spell func(int64) string) {
	if len(first) == 1 && len(last) == 1 {
		return int64(first[0]), int64(last[0]), func(code int64) string { return fmt.Sprintf("%c", code) }
	}

	from, err1 := strconv.ParseInt(first, 10, 62)
	to, err2 := strconv.ParseInt(last, 10, 62)
	if err1 != nil || err2 != nil {
		return 0, 0, func(int64) string { return mark.New(mark.Some, "") }
	}

	// A leading zero pads all numbers: {01..12}.
	const widthMax = 32
	width := 0
	for _, end := range []string{first, last} {
		if len(end) > 1 && end[0] == '0' {
			width = min(max(len(first), len(last)), widthMax)
		}
	}
	return from, to, func(number int64) string { return fmt.Sprintf("%0*d", width, number) }
}

func (e *expansion) endField() {
	if e.begun || e.field.Len() > 0 {
		e.fields = append(e.fields, e.s.clip(e.field.String()))
	}
	e.field.Reset()
	e.begun = false
}

// add appends a value. Unless it is quoted, spaces in it end the field.
func (e *expansion) add(value string, quoted bool) {
	e.s.Spend(len(value))
	e.s.work += len(value)
	if e.s.work > workBytesMax || e.field.Len() > textBytesMax {
		e.s.step() // reports the limit
		return
	}
	if quoted {
		e.field.WriteString(value)
		return
	}

	for known, m := range mark.Parts(value) {
		if m != nil {
			e.field.WriteString(m.String())
			continue
		}
		for {
			at := strings.IndexAny(known, " \t\n")
			if at < 0 {
				e.field.WriteString(known)
				break
			}
			e.field.WriteString(known[:at])
			e.endField()
			known = known[at+1:]
		}
	}
}

// addParts appends the parts of a word, without their quotes.
func (e *expansion) addParts(parts []syntax.WordPart, quoted bool) {
	for i, p := range parts {
		switch p := p.(type) {
		case *syntax.Lit:
			e.addLiteral(p.Value, quoted, i == 0)
		case *syntax.SglQuoted:
			e.begun = true
			if p.Dollar {
				e.field.WriteString(Unescape(p.Value))
			} else {
				e.field.WriteString(p.Value)
			}
		case *syntax.DblQuoted:
			// "" is an empty field, but "$@" without arguments is no field at all.
			e.begun = len(p.Parts) != 1 || !isList(p.Parts[0])
			for _, q := range p.Parts {
				if lit, ok := q.(*syntax.Lit); ok {
					e.field.WriteString(unquote(lit.Value, "\"\\$`\n"))
				} else {
					e.addSubstitution(q, true)
				}
			}
		default:
			e.addSubstitution(p, quoted)
		}
	}
}

// addLiteral appends plain text. In the first part of a word, it expands ~, ~user, ~- and ~+.
func (e *expansion) addLiteral(value string, quoted, first bool) {
	if first && strings.HasPrefix(value, "~") {
		user, rest, slash := strings.Cut(value[1:], "/")
		switch {
		case user == "" || user == path.Base(e.s.Home()):
			value = e.s.Home()
		case user == "-":
			value = cmp.Or(e.s.OldDir, mark.New(mark.Unset, "OLDPWD"))
		case user == "+":
			value = e.s.Dir
		default:
			value = path.Dir(e.s.Home()) + "/" + user
		}

		if slash {
			value += "/" + rest
		}
	}

	if quoted && !strings.Contains(value, `\`) {
		e.field.WriteString(value)
		return
	}
	e.field.WriteString(unquote(value, ""))
}

// unquote removes backslashes before the given characters, or before any if none are given.
func unquote(text, before string) string {
	if !strings.Contains(text, `\`) {
		return text
	}

	var b strings.Builder
	for i := 0; i < len(text); i++ {
		if text[i] == '\\' && i+1 < len(text) && (before == "" || strings.IndexByte(before, text[i+1]) >= 0) {
			i++
			if text[i] == '\n' {
				continue
			}
		}
		b.WriteByte(text[i])
	}

	return b.String()
}

// isList reports whether a part is $@ or ${a[@]}, which give a field for each element even in quotes.
func isList(p syntax.WordPart) bool {
	x, ok := p.(*syntax.ParamExp)
	if !ok {
		return false
	}
	isArguments := x.Param != nil && x.Param.Value == "@"
	return isArguments || isAll(x.Index)
}

func isAll(index syntax.ArithmExpr) bool {
	w, ok := index.(*syntax.Word)
	return ok && (w.Lit() == "@" || w.Lit() == "*")
}

// addSubstitution appends the value of a variable, a command or another substitution.
func (e *expansion) addSubstitution(part syntax.WordPart, quoted bool) {
	s := e.s
	switch part := part.(type) {
	case *syntax.ParamExp:
		values := s.expandParameter(part)
		for i, v := range values {
			if i > 0 {
				e.endField()
			}
			if quoted && isList(part) {
				e.begun = true
			}
			e.add(v, quoted)
		}
	case *syntax.CmdSubst:
		out := s.beforeTruncation(func() string { return s.substitute(part.Stmts) })
		e.add(strings.TrimRight(out, "\n"), quoted)
	case *syntax.ArithmExp:
		s.followSubstitutions(part)
		e.add(mark.New(mark.Some, ""), true)
	case *syntax.ProcSubst:
		e.add(s.substituteProcess(part), true)
	case *syntax.ExtGlob:
		e.add(part.Op.String()+part.Pattern.Value+")", true)
	case *syntax.DblQuoted:
		e.addParts([]syntax.WordPart{part}, quoted)
	}
}

// expandParameter expands ${…}.
func (s *Shell) expandParameter(param *syntax.ParamExp) []string {
	name, values, set := s.variableOf(param)
	s.SpendOn(name)
	s.SpendOn(values...)

	isSliced := false
	switch {
	case param.Length || param.IsSet:
	case isAll(param.Index) || name == "@" || name == "*":
		isSliced = param.Slice != nil
		values = s.expandList(name, values, param.Slice)
	default:
		values = s.expandElement(name, values, param.Index)
	}

	if param.Length || param.IsSet {
		return []string{mark.New(mark.Some, "")}
	}
	if param.Exp != nil {
		return s.applyOperator(param.Exp, name, values, set)
	}

	values = slices.Clone(values)
	for i, v := range values {
		switch {
		case param.Repl != nil && !mark.Has(v):
			values[i] = s.replace(v, param.Repl)
		case param.Slice != nil && !isSliced:
			values[i] = sliceValue(v, param.Slice)
		}
	}
	return values
}

// variableOf returns the variable in ${…}, and whether its value is known. In zsh there may be none, as in ${:-word}.
func (s *Shell) variableOf(param *syntax.ParamExp) (name string, values []string, set bool) {
	switch {
	case param.Param != nil:
		name = param.Param.Value
		if param.Excl && param.Names == 0 { // ${!name}
			name = s.Get(name)
		}
		values, set = s.lookup(name)
		return name, values, set
	case param.NestedParam != nil:
		nested := expansion{s: s}
		nested.addSubstitution(param.NestedParam, true)
		return "", []string{nested.field.String()}, true
	}
	return "", nil, false
}

// replace evaluates ${a/old/new}. It keeps the value if the result could be too long.
func (s *Shell) replace(value string, by *syntax.Replace) string {
	old := s.expandWord(by.Orig)
	with := s.expandWord(by.With)
	if old == "" {
		return value
	}
	if strings.Count(value, old)*len(with) >= textBytesMax {
		s.ReportUnfollowed("a substitution produces a string that is too long")
		return value
	}

	if by.All {
		return s.ReplaceAll(value, old, with)
	}
	return strings.Replace(value, old, with, 1)
}

// sliceValue evaluates ${a:1:4}. Up to eight characters of a secret do not count as secret.
func sliceValue(v string, by *syntax.Slice) string {
	number := func(x syntax.ArithmExpr, otherwise int) int {
		if w, ok := x.(*syntax.Word); ok {
			if n, err := strconv.Atoi(w.Lit()); err == nil && n >= 0 {
				return n
			}
		}
		return otherwise
	}

	const harmlessLength = 8
	length := number(by.Length, textBytesMax)
	if mark.Has(v) {
		if length <= harmlessLength {
			return mark.New(mark.Some, "")
		}
		return v
	}

	from := min(number(by.Offset, 0), len(v))
	return v[from : from+min(length, len(v)-from)]
}

// applyOperator applies an operator such as ${a:-b} or ${a%b}. A variable that the call does not set gets its default.
func (s *Shell) applyOperator(operator *syntax.Expansion, name string, values []string, set bool) []string {
	value := strings.Join(values, " ")
	switch operator.Op {
	case syntax.DefaultUnset, syntax.DefaultUnsetOrNull, syntax.AssignUnset, syntax.AssignUnsetOrNull:
		word := s.expandWord(operator.Word)
		hasValue := set && value != ""

		// The environment may have the secret, and a default must not hide that.
		mayBeSecret := !set && IsSecretName(name)
		if hasValue || word == "" || mayBeSecret {
			return values
		}
		if operator.Op == syntax.AssignUnset || operator.Op == syntax.AssignUnsetOrNull {
			s.Set(name, word)
		}
		return []string{word}
	case syntax.AlternateUnset, syntax.AlternateUnsetOrNull:
		return []string{s.expandWord(operator.Word)}
	case syntax.ErrorUnset, syntax.ErrorUnsetOrNull:
		if !set {
			return []string{mark.New(mark.Some, name)}
		}
		return values
	}

	if mark.Has(value) {
		return values
	}

	word := s.expandWord(operator.Word)
	out := make([]string, len(values))
	for i, v := range values {
		switch operator.Op {
		case syntax.RemSmallSuffix, syntax.RemLargeSuffix:
			v = trimSuffix(v, word, operator.Op == syntax.RemLargeSuffix)
		case syntax.RemSmallPrefix, syntax.RemLargePrefix:
			v = trimPrefix(v, word, operator.Op == syntax.RemLargePrefix)
		case syntax.UpperAll:
			v = strings.ToUpper(v)
		case syntax.LowerAll:
			v = strings.ToLower(v)
		}
		out[i] = v
	}

	return out
}

// trimSuffix removes a suffix that matches a pattern of the form a*, *a or a.
func trimSuffix(v, pattern string, longest bool) string {
	head, star := strings.CutSuffix(pattern, "*")
	if !star {
		return strings.TrimSuffix(v, pattern)
	}

	i := strings.LastIndex(v, head)
	if longest {
		i = strings.Index(v, head)
	}
	if i < 0 {
		return v
	}
	return v[:i]
}

// trimPrefix removes a prefix that matches a pattern of the form *a or a.
func trimPrefix(v, pattern string, longest bool) string {
	tail, star := strings.CutPrefix(pattern, "*")
	if !star {
		return strings.TrimPrefix(v, pattern)
	}

	i := strings.Index(v, tail)
	if longest {
		i = strings.LastIndex(v, tail)
	}
	if i < 0 {
		return v
	}
	return v[i+len(tail):]
}

// lookup returns the values of a variable, and whether its value is known.
func (s *Shell) lookup(name string) (values []string, set bool) {
	if v, ok := s.vars[name]; ok {
		return v, true
	}

	known := func(v string) ([]string, bool) { return []string{v}, true }
	home := s.Home()
	switch name {
	case "HOME", "USERPROFILE":
		return known(home)
	case "PWD":
		return known(s.Dir)
	case "OLDPWD", "CLAUDE_PROJECT_DIR", "GITHUB_WORKSPACE", "INIT_CWD":
		return known(s.Project())
	case "USER", "LOGNAME", "USERNAME":
		return known(path.Base(home))
	case "LOCALAPPDATA":
		return known(home + "/AppData/Local")
	case "APPDATA":
		return known(home + "/AppData/Roaming")
	case "SystemRoot", "windir", "WINDIR", "SYSTEMROOT":
		return known("/c/Windows")
	case "SystemDrive", "SYSTEMDRIVE", "HOMEDRIVE":
		return known("/c")
	case "TMPDIR", "TEMP", "TMP", "RUNNER_TEMP", "temp", "tmp":
		return known("/tmp/t")
	case "XDG_CACHE_HOME":
		return known(home + "/.cache")
	case "XDG_CONFIG_HOME":
		return known(home + "/.config")
	case "IFS":
		return known(" ")
	case "?", "#", "RANDOM", "LINENO", "SECONDS", "UID", "EUID", "PPID", "BASHPID", "$", "!", "-":
		return known(mark.New(mark.Some, ""))
	case "@", "*":
		return s.Args, true
	}

	if i, err := strconv.Atoi(name); err == nil && i >= 0 {
		if i == 0 {
			return known("bash")
		}
		if i <= len(s.Args) {
			return known(s.Args[i-1])
		}
		return nil, true
	}

	return []string{mark.New(mark.Unset, name)}, false
}

// Unescape decodes the escapes of $'…' and printf, such as \n, \x72 and \162.
func Unescape(text string) string {
	if !strings.Contains(text, `\`) {
		return text
	}

	var plain strings.Builder
	for i := 0; i < len(text); i++ {
		if text[i] != '\\' || i+1 == len(text) {
			plain.WriteByte(text[i])
			continue
		}

		decoded, size := decodeEscape(text[i+1:])
		plain.WriteString(decoded)
		i += size
	}
	return plain.String()
}

// decodeEscape decodes the text after a backslash, and says how many bytes it has used. An unknown escape stays.
func decodeEscape(text string) (decoded string, size int) {
	var code, digits int
	switch text[0] {
	case 'n':
		return "\n", 1
	case 'r':
		return "\r", 1
	case 't':
		return "\t", 1
	case 'e':
		return "\x1b", 1
	case '\\', '\'', '"':
		return text[:1], 1
	case '0', '1', '2', '3', '4', '5', '6', '7':
		code, digits = parseNumber(text, 3, 8)
		return string(rune(code)), digits //nolint:gosec // at most three octal digits
	case 'x':
		code, digits = parseNumber(text[1:], 2, 16)
	case 'u':
		code, digits = parseNumber(text[1:], 4, 16)
	}

	if digits == 0 {
		return `\` + text[:1], 1
	}
	return mark.Clean(string(rune(code))), 1 + digits
}

// parseNumber parses a number at the beginning of text, with at most this many digits.
func parseNumber(text string, digits, base int) (value, size int) {
	for size = min(digits, len(text)); size > 0; size-- {
		if n, err := strconv.ParseUint(text[:size], base, 32); err == nil {
			return int(n), size
		}
	}
	return 0, 0
}
