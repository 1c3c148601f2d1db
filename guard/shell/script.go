package shell

import (
	"maps"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
)

func (s *Shell) followStmts(list []*syntax.Stmt, in string) string {
	var out strings.Builder
	for _, st := range list {
		if s.exhausted {
			break
		}
		out.WriteString(s.followStmt(st, in))
	}
	return s.clip(out.String())
}

// followStmt follows a command with its redirections, and returns what it prints.
func (s *Shell) followStmt(st *syntax.Stmt, in string) string {
	defer s.recoverPanic()

	if !s.step() {
		return ""
	}
	forget := s.recordTruncations(st)
	defer forget()

	// The statement prints what reaches this stream, through any descriptor.
	outer := s.descriptors
	printed := outer[stdout]
	start := len(printed.output)
	outerInput := s.input
	defer func() {
		s.descriptors = outer
		s.input = outerInput
	}()

	s.input = in
	in, closeAll := s.redirect(st.Redirs, in)

	// Without a command, as in $(<file), the input is the output.
	out := in
	if st.Cmd != nil {
		out = s.followNode(st.Cmd, in)
	}

	s.write(s.descriptors[stdout], out)
	closeAll()
	return printed.take(start)
}

func isSocket(name string) bool {
	return strings.HasPrefix(name, "/dev/tcp/") || strings.HasPrefix(name, "/dev/udp/")
}

func (s *Shell) followNode(cmd syntax.Command, in string) string {
	switch cmd := cmd.(type) {
	case *syntax.CallExpr:
		var out strings.Builder
		s.eachElement(func() { out.WriteString(s.followSimpleCommand(cmd, in)) })
		return out.String()
	case *syntax.BinaryCmd:
		if cmd.Op == syntax.Pipe || cmd.Op == syntax.PipeAll {
			return s.followPipeline(cmd, in)
		}
		return s.followAndOr(cmd, in)
	case *syntax.Block:
		return s.followStmts(cmd.Stmts, in)
	case *syntax.Subshell:
		return s.Clone().followStmts(cmd.Stmts, in)
	case *syntax.IfClause:
		return s.followIf(cmd, in)
	case *syntax.WhileClause:
		return s.followWhile(cmd, in)
	case *syntax.ForClause:
		return s.followFor(cmd, in)
	case *syntax.CaseClause:
		return s.followCase(cmd, in)
	case *syntax.FuncDecl:
		if cmd.Name != nil {
			s.defineFunction(cmd)
		}
	case *syntax.TimeClause:
		if cmd.Stmt != nil {
			return s.followStmt(cmd.Stmt, in)
		}
	case *syntax.CoprocClause:
		return s.followStmt(cmd.Stmt, in)
	case *syntax.DeclClause:
		return s.followDeclare(cmd)
	case *syntax.TestClause:
		s.followTest(cmd)
	default:
		s.followSubstitutions(cmd)
	}
	return ""
}

// followPipeline follows a | b, or a |& b.
func (s *Shell) followPipeline(cmd *syntax.BinaryCmd, in string) string {
	defer s.recordTruncations(cmd.Y)()

	piped := []int{stdout}
	if cmd.Op == syntax.PipeAll {
		piped = append(piped, stderr)
	}

	reader := s.Clone()
	return reader.followStmt(cmd.Y, s.intoPipe(piped...).followStmt(cmd.X, in))
}

// followSubstitutions follows the command substitutions in an expression, and forgets the loop variables that it
// changes.
func (s *Shell) followSubstitutions(n syntax.Node) {
	s.walk(n, func(n syntax.Node) bool {
		if name := changedBy(n); slices.Contains(s.counters, name) {
			s.Set(name, mark.New(mark.Some, ""))
		}
		if sub, ok := n.(*syntax.CmdSubst); ok {
			s.substitute(sub.Stmts)
			return false
		}
		return true
	})
}

// followTest follows [[ … ]].
func (s *Shell) followTest(c *syntax.TestClause) {
	s.followSubstitutions(c)
	s.walk(c, func(n syntax.Node) bool {
		switch n := n.(type) {
		case *syntax.UnaryTest:
			if w, ok := n.X.(*syntax.Word); ok {
				s.RecordTest(s.expandWord(w), n.Op == syntax.TsEmpStr)
				return false
			}
		case *syntax.Word:
			s.RecordTest(s.expandWord(n), false)
		}
		return true
	})
}

// followWhile follows a loop once. If its condition is read, it follows it once for each line of the input.
func (s *Shell) followWhile(c *syntax.WhileClause, in string) string {
	s.Spend(len(in))

	var out strings.Builder
	defer func(each, many, again bool) {
		s.Each = each
		s.Many = many
		s.Repeated = again
	}(s.Each, s.Many, s.Repeated)

	s.Many = true
	s.Each = s.Each || hasUnknownLines(in)
	s.Repeated = s.Repeated || sleeps(c.Cond)
	round := func(input string) {
		out.WriteString(s.followStmts(c.Cond, input))
		out.WriteString(s.followOptional(func(t *Shell) string { return t.followStmts(c.Do, input) }))
	}

	if lastProgram(c.Cond) == "read" {
		s.eachLine(in, round)
	} else {
		round(in)
	}
	return s.clip(out.String())
}

// sleeps reports whether a loop runs forever but waits in each iteration, as in while sleep 60.
func sleeps(cond []*syntax.Stmt) bool { return match.In(lastProgram(cond), "sleep", "true", ":") }

// lastProgram returns the first word of the last statement, or "" if that is no simple command.
func lastProgram(list []*syntax.Stmt) string {
	if len(list) == 0 {
		return ""
	}
	call, ok := list[len(list)-1].Cmd.(*syntax.CallExpr)
	if !ok || len(call.Args) == 0 {
		return ""
	}
	return call.Args[0].Lit()
}

// followFor follows a for loop once for each of its values.
func (s *Shell) followFor(clause *syntax.ForClause, in string) string {
	iter, ok := clause.Loop.(*syntax.WordIter)
	if !ok {
		s.followSubstitutions(clause.Loop)
		return s.followStmts(clause.Do, in)
	}

	values := s.Args
	if iter.InPos.IsValid() {
		values = s.expandFields(iter.Items)
	}
	defer func(each, many bool, counters []string) {
		s.Each = each
		s.Many = many
		s.counters = counters
	}(s.Each, s.Many, s.counters)

	s.counters = append(slices.Clip(s.counters), iter.Name.Value)
	s.Each = s.Each || mark.Has(s.Join(values, " "), mark.Unknown, mark.Some, mark.Download)
	isPattern := len(values) == 1 && strings.Contains(values[0], "*")
	s.Many = s.Many || s.Each || len(values) > 1 || isPattern

	var out strings.Builder
	counter := countsFrom(values)
	for i, v := range values {
		if s.exhausted {
			break
		}

		// A long count must not use up the limits. One iteration with an unknown number replaces the rest.
		isLast := i >= max(counter, combinedNumbersMax) && s.Work() > workBytesMax/4
		if isLast {
			v = skippedNumbers
		}

		s.Set(iter.Name.Value, v)
		out.WriteString(s.followStmts(clause.Do, in))
		if isLast {
			break
		}
	}

	return s.clip(out.String())
}

// countsFrom returns the index from which all values are numbers.
func countsFrom(values []string) int {
	for i, v := range slices.Backward(values) {
		isUnknownNumber := v == skippedNumbers || v == mark.New(mark.Some, "")
		if strings.Trim(v, "0123456789") != "" && !isUnknownNumber {
			return i + 1
		}
	}
	return 0
}

// defineFunction records a function, and reports a fork bomb: a function that starts itself twice.
func (s *Shell) defineFunction(c *syntax.FuncDecl) {
	s.funcs[c.Name.Value] = c.Body
	itself := func(st *syntax.Stmt) bool {
		call, ok := st.Cmd.(*syntax.CallExpr)
		return ok && len(call.Args) == 1 && call.Args[0].Lit() == c.Name.Value
	}
	s.walk(c.Body, func(n syntax.Node) bool {
		if b, ok := n.(*syntax.BinaryCmd); ok && b.Op == syntax.Pipe && itself(b.X) && itself(b.Y) {
			s.part = c.Name.Value + "|" + c.Name.Value
			s.Report(effect.Effect{Does: effect.Write, What: effect.System, Where: effect.InSystem, Whole: true}, "")
		}
		return true
	})
}

// followDeclare follows export, declare and the like. Without names, they print all variables.
func (s *Shell) followDeclare(c *syntax.DeclClause) string {
	prints := len(c.Args) == 0
	names := 0
	for _, a := range c.Args {
		s.Spend(0)
		switch {
		case a.Naked && a.Value != nil && strings.HasPrefix(a.Value.Lit(), "-"):
			prints = prints || !strings.ContainsAny(a.Value.Lit(), "fF") // -f and -F show functions
		case a.Name != nil:
			names++
		default:
			text := s.expandWord(a.Value) // export $(cat .env)
			s.reportTrace([]string{text})
			s.LoadSettingsIn(text)
			s.Unsettled = true

			if isQuoted(a.Value) || !strings.ContainsAny(text, " \n") { // otherwise it has several assignments
				s.assignText(text)
			}
		}

		// declare -p NAME prints the value.
		if a.Naked && a.Name != nil && c.Args[0].Value != nil && c.Args[0].Value.Lit() == "-p" {
			values, _ := s.lookup(a.Name.Value)
			s.ReportShown(s.Join(values, " "))
		}
		s.assign(a)
	}

	if prints && names == 0 {
		return mark.Environment()
	}
	return ""
}

// assign follows name=value, name+=value and name=(a b).
func (s *Shell) assign(a *syntax.Assign) {
	if a.Name == nil || a.Naked {
		return
	}

	s.storeVariable(a.Name.Value, s.assignedValues(a.Name.Value, a))
}

// assignText follows an assignment that exists only after expansion, as in export "NAME=value" or export $name=value.
func (s *Shell) assignText(text string) {
	target, value, ok := strings.Cut(text, "=")
	if !ok {
		return
	}

	if name, appends := strings.CutSuffix(target, "+"); appends {
		target, value = name, s.Get(name)+value
	}
	s.Assign(target, value)
}

// isQuoted reports whether a word begins with a quote.
func isQuoted(word *syntax.Word) bool {
	switch word.Parts[0].(type) {
	case *syntax.SglQuoted, *syntax.DblQuoted:
		return true
	default:
		return false
	}
}

// storeVariable sets a variable, and reports the effects of doing so.
func (s *Shell) storeVariable(name string, values []string) {
	// These variables say where the guard and the agent CLIs have their settings.
	ofBizra := match.In(name, "BIZRA_HOME", "BIZRA_HOOK", "BIZRA_DISABLED", "BIZRA_GUARD", "BIZRA_OUTBOX",
		"BIZRA_INVITATION")
	if ofBizra || agents.MovesSettings(name) {
		s.part = name + "=" + s.Join(values, " ")
		s.Report(effect.Effect{Does: effect.Write, What: effect.Guard, Where: effect.InHome, Whole: true}, name)
	}

	s.Set(name, values...)
	s.reportTrace(values)
	if v := s.Get(name); isCommandVariable(name) && strings.Contains(v, " ") {
		s.Clone().Script(v, "")
	}
}

// saveVariables records the variables of some assignments, and returns a function that restores them.
func (s *Shell) saveVariables(assigns []*syntax.Assign) (restore func()) {
	before := map[string][]string{}
	for _, a := range assigns {
		if values, isSet := s.vars[a.Name.Value]; isSet {
			before[a.Name.Value] = values
		}
	}

	return func() {
		for _, a := range assigns {
			delete(s.vars, a.Name.Value)
		}
		maps.Copy(s.vars, before)
	}
}

// followSimpleCommand follows a simple command. Assignments before it apply only to that command.
func (s *Shell) followSimpleCommand(c *syntax.CallExpr, in string) string {
	if len(c.Args) == 0 {
		for _, a := range c.Assigns {
			s.assign(a)
		}
		return ""
	}

	// Bash expands the words first, so in "c=echo $c", $c has its earlier value.
	words := s.expandFields(c.Args)

	scope := s
	switch {
	case len(c.Assigns) == 0:
	case c.Args[0].Lit() == "read": // it must set its variables in this shell
		defer s.saveVariables(c.Assigns)()
	default:
		scope = s.Clone()
	}
	for _, a := range c.Assigns {
		scope.assign(a)
	}

	if len(words) == 0 {
		return ""
	}
	if words[0] == "set" && len(words) > 1 && strings.HasPrefix(words[1], "-") && strings.Contains(words[1], "e") {
		s.Strict = true
	}

	s.reportTrace(words)
	if words[0] == "set" {
		s.Trace = EnablesTrace(words[1:], s.Trace)
	}

	out := scope.Command(words, in)
	s.Dir = scope.Dir
	s.DirUncertain = scope.DirUncertain
	return out
}

// EnablesTrace reports whether a shell prints its commands after these options.
func EnablesTrace(options []string, before bool) bool {
	traces := before
	for i, option := range options {
		followsDashO := i > 0 && strings.HasSuffix(options[i-1], "o")
		isOperand := !match.HasPrefix(option, "-", "+") && !followsDashO
		switch {
		case option == "xtrace" && i > 0:
			traces = strings.HasPrefix(options[i-1], "-")
		case isOperand || option == "--":
			return traces
		case strings.Contains(option, "x") && !strings.HasPrefix(option, "--"):
			traces = option[0] == '-'
		}
	}
	return traces
}

// reportTrace reports the secrets that set -x prints with a command or an assignment.
func (s *Shell) reportTrace(words []string) {
	if !s.Trace {
		return
	}
	s.ReportShown(strings.Join(words, " "))
	if len(words) > 1 && match.In(words[0], "source", ".") {
		s.ReportShown(s.Read(words[1]))
	}
}

// isCommandVariable reports whether programs run the value of a variable as a command. PAGER is an example.
func isCommandVariable(name string) bool {
	return match.HasSuffix(name, "COMMAND", "PAGER", "EDITOR", "VISUAL", "BROWSER", "ASKPASS", "SHELL", "_CMD",
		"EXTERNAL_DIFF")
}
