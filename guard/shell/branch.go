package shell

import (
	"maps"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/guard/mark"
)

// Some parts of a script may not run, so there are two possible states after them. The guard follows such a call twice:
// first as if every part ran, and then, with [Call.Cautious], as if those parts changed nothing.

// followOptional follows a part that may not run.
func (s *Shell) followOptional(follow func(*Shell) string) string {
	// A copy of the shell has its own variables and directory, but shares these maps with the whole call.
	if s.Cautious {
		s.SpendEach(len(s.Written)+len(s.links)+len(s.Git), 4)
		files := maps.Clone(s.Written)
		links := maps.Clone(s.links)
		git := maps.Clone(s.Git)
		defer func() {
			s.Written = files
			s.links = links
			s.Git = git
		}()
		return follow(s.Clone())
	}

	changes := s.changes
	dir := s.Dir
	out := follow(s)
	s.Branched = s.Branched || s.changes != changes || s.Dir != dir
	return out
}

// followAndOr follows commands joined with && or ||.
func (s *Shell) followAndOr(c *syntax.BinaryCmd, in string) string {
	if c.Op == syntax.AndStmt {
		return s.followChain(append(conjunction(c.X), c.Y), in, false)
	}
	out := s.followChain(conjunction(c.X), in, true) // a && b || c: one of b and c runs
	out += s.followOptional(func(t *Shell) string { return t.followStmt(c.Y, in) })

	// After cd x || exit, the directory is certain.
	if s.exitsBlock(c.Y) {
		s.DirUncertain = false
	}
	return out
}

// conjunction returns a, b and c for a && b && c.
func conjunction(st *syntax.Stmt) []*syntax.Stmt {
	if b, ok := st.Cmd.(*syntax.BinaryCmd); ok && b.Op == syntax.AndStmt && !st.Negated && len(st.Redirs) == 0 {
		return append(conjunction(b.X), b.Y)
	}
	return []*syntax.Stmt{st}
}

// followChain follows commands joined with &&. Commands after a test may not run, unless runs is set.
func (s *Shell) followChain(list []*syntax.Stmt, in string, runs bool) string {
	var out strings.Builder
	unsure := s.DirUncertain
	for i, st := range list {
		s.empty = nil
		out.WriteString(s.followStmt(st, in))
		unsure = unsure || s.DirUncertain
		if i+1 == len(list) {
			break
		}

		s.DirUncertain = false // the next command runs only if cd succeeded
		if rest := list[i+1:]; !runs && isTest(st) {
			out.WriteString(s.followOptional(func(t *Shell) string {
				return t.whileEmpty(func() string { return t.followChain(rest, in, true) })
			}))
			break
		}
	}

	s.DirUncertain = unsure
	return out.String()
}

// isTest reports whether a command only tests something, so that its failure is normal.
func isTest(st *syntax.Stmt) bool {
	if st.Negated {
		return true
	}
	switch c := st.Cmd.(type) {
	case *syntax.TestClause, *syntax.ArithmCmd:
		return true
	case *syntax.CallExpr:
		tests := []string{"false", "[", "test", "grep", "command", "which", "type", "diff", "cmp"}
		return len(c.Args) > 0 && slices.Contains(tests, c.Args[0].Lit())
	}
	return false
}

// exitsBlock reports whether a command ends the script, the function or the iteration.
func (s *Shell) exitsBlock(st *syntax.Stmt) bool {
	found := false
	s.walk(st, func(n syntax.Node) bool {
		if c, ok := n.(*syntax.CallExpr); ok && len(c.Args) > 0 {
			found = found || slices.Contains([]string{"exit", "return", "break", "continue", "die"}, c.Args[0].Lit())
		}
		return !found
	})
	return found
}

// followIf follows all branches. If there is an else, one of them certainly runs.
func (s *Shell) followIf(c *syntax.IfClause, in string) string {
	last := c
	for last.Else != nil {
		last = last.Else
	}

	// The first pass ends with the state after the last branch. So the cautious one lets the first branch run.
	certainlyRuns := len(last.Cond) == 0
	var out strings.Builder
	for ; c != nil; c = c.Else {
		s.empty = nil
		out.WriteString(s.followStmts(c.Cond, in))
		then := func(t *Shell) string {
			return t.whileEmpty(func() string { return t.followStmts(c.Then, in) })
		}
		if certainlyRuns && s.Cautious {
			out.WriteString(then(s))
		} else {
			out.WriteString(s.followOptional(then))
		}

		certainlyRuns = false
	}

	return out.String()
}

// followCase follows all branches. If there is a branch for *, one of them certainly runs.
func (s *Shell) followCase(c *syntax.CaseClause, in string) string {
	s.expandWord(c.Word) // for the commands in it

	// As in [Shell.followIf], the cautious pass lets the first branch run.
	certainlyRuns := slices.ContainsFunc(c.Items, func(i *syntax.CaseItem) bool {
		return slices.ContainsFunc(i.Patterns, func(w *syntax.Word) bool { return w.Lit() == "*" })
	})
	var out strings.Builder
	for _, item := range c.Items {
		if certainlyRuns && s.Cautious {
			out.WriteString(s.followStmts(item.Stmts, in))
		} else {
			out.WriteString(s.followOptional(func(t *Shell) string { return t.followStmts(item.Stmts, in) }))
		}
		certainlyRuns = false
	}

	return out.String()
}

// RecordTest records that a condition tests a variable. The variable then counts as not empty. If the condition is true
// for an empty variable, the variable is empty in the commands that depend on the condition.
func (s *Shell) RecordTest(word string, forEmpty bool) {
	if m, ok := mark.Only(word); ok && m.Kind == mark.Unset {
		s.Set(m.Detail, mark.New(mark.Some, m.Detail))
		if forEmpty {
			s.empty = append(s.empty, m.Detail)
		}
	}
}

// whileEmpty follows commands in which the variables of the last condition are empty.
func (s *Shell) whileEmpty(follow func() string) string {
	names := s.empty
	s.empty = nil
	for _, name := range names {
		s.vars[name] = nil
	}

	out := follow()
	for _, name := range names {
		if s.Get(name) == "" {
			s.vars[name] = []string{mark.New(mark.Some, name)}
		}
	}

	return out
}
