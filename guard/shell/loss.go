package shell

import (
	"slices"

	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/paths"
)

// ReportLoss reports work that is certainly lost, such as a file that a command empties before it reads it. Git may
// have an older version, but not the current one.
func (s *Shell) ReportLoss(name string) {
	at := s.At(name)
	e := effect.Effect{Does: effect.Delete, What: at.What, Where: at.Where, Whole: true, Lost: true}
	switch at.Where {
	case effect.InCache, effect.InTemp:
		return
	case effect.InProject:
		e.What = effect.Source
	}

	if e.What == paths.Startup {
		e.What = effect.System
	}
	s.ReportFile(e, name, false)
}

// empties records the files that a statement's redirections empty before its command runs. Call forget after the
// statement.
func (s *Shell) empties(st *syntax.Stmt) (forget func()) {
	before := len(s.emptied)
	for _, r := range st.Redirs {
		truncates := r.Op == syntax.RdrOut || r.Op == syntax.RdrAll || r.Op == syntax.RdrClob
		if r.Word == nil || !truncates || isStderr(r) {
			continue
		}

		// Expanding the name here would follow the commands in it twice.
		runs := false
		s.walk(r.Word, func(n syntax.Node) bool {
			_, sub := n.(*syntax.CmdSubst)
			runs = runs || sub
			return !runs
		})

		if !runs {
			s.emptied = append(s.emptied, s.Abs(s.text(r.Word), s.Dir))
		}
	}

	if call, ok := st.Cmd.(*syntax.CallExpr); ok && len(call.Args) == 2 && call.Args[0].Lit() == "tee" {
		s.emptied = append(s.emptied, s.Abs(s.text(call.Args[1]), s.Dir))
	}
	return func() { s.emptied = s.emptied[:before] }
}

// afresh follows a command substitution. It runs before the redirections of the outer statement empty any file.
func (s *Shell) afresh(f func() string) string {
	emptied := s.emptied
	s.emptied = nil
	defer func() { s.emptied = emptied }()
	return f()
}

func (s *Shell) isEmptied(p string) bool { return slices.Contains(s.emptied, p) }

// Reads records that an unknown program may read the files that it names.
func (s *Shell) Reads(names []string) {
	for _, n := range names {
		if s.isEmptied(s.Abs(n, s.Dir)) {
			s.ReportLoss(n)
		}
	}
}
