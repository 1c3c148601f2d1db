package shell

import (
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/mark"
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

// recordTruncations records the files that a statement's redirections empty before its command runs. Call forget after
// the statement.
func (s *Shell) recordTruncations(st *syntax.Stmt) (forget func()) {
	before := len(s.emptied)
	for _, r := range st.Redirs {
		truncates := r.Op == syntax.RdrOut || r.Op == syntax.RdrAll || r.Op == syntax.RdrClob
		if r.Word == nil || !truncates || redirectedDescriptor(r) == stderr {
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
			s.emptied = append(s.emptied, s.Abs(s.expandWord(r.Word), s.Dir))
		}
	}

	if call, ok := st.Cmd.(*syntax.CallExpr); ok && len(call.Args) == 2 && call.Args[0].Lit() == "tee" {
		s.emptied = append(s.emptied, s.Abs(s.expandWord(call.Args[1]), s.Dir))
	}
	return func() { s.emptied = s.emptied[:before] }
}

// beforeTruncation follows a command substitution. It runs before the redirections of the outer statement empty any
// file.
func (s *Shell) beforeTruncation(f func() string) string {
	emptied := s.emptied
	s.emptied = nil
	defer func() { s.emptied = emptied }()
	return f()
}

func (s *Shell) isEmptied(p string) bool { return slices.Contains(s.emptied, p) }

// RecordReads records that an unknown program may read the files that it names.
func (s *Shell) RecordReads(names []string) {
	for _, n := range names {
		if s.isEmptied(s.Abs(n, s.Dir)) {
			s.ReportLoss(n)
		}
	}
}

// FromHistory returns the mark for the text that git has kept of a file. With "", it is a whole tree or a diff.
func FromHistory(file string) string { return mark.New(mark.Unknown, "history:"+path.Base("/"+file)) }

// reportRestore reports the loss of edits if a file is replaced with what git has kept of it.
func (s *Shell) reportRestore(name, text string) {
	if strings.Contains(text, FromHistory(name)) {
		s.ReportDiscard(name)
	}
}

// ReportDiscard reports that older content replaces a file or directory of the project, unless it is known to have no
// edits.
func (s *Shell) ReportDiscard(name string) {
	if s.At(name).Where != effect.InProject || slices.Contains(s.Made, s.Real(name)) {
		return
	}

	if edited, known := s.disk().Edited(s.Real(name)); !known || len(edited) > 0 {
		s.ReportLostEdits(name)
	}
}

// EditedFiles returns the files at or below a path of the project of which the disk shows that they have uncommitted
// edits.
func (s *Shell) EditedFiles(name string) []string {
	if s.disk() == nil || s.At(name).Where != effect.InProject {
		return nil
	}

	edited, _ := s.disk().Edited(s.Real(name))
	return edited
}

// ReportLostEdits reports that uncommitted edits are overwritten.
func (s *Shell) ReportLostEdits(name string) {
	lost := effect.Effect{Does: effect.Delete, What: effect.Edits, Where: effect.InProject, Whole: true, Lost: true}
	s.Report(lost, name)
}
