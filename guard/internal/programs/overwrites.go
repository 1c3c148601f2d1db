package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/shell"
)

// Uncommitted edits are lost whichever program overwrites them: git, an unpacker, a copier or a reversed patch.

// historyMark returns the mark for the output of a git command that prints what was committed, or "".
func (r *repository) historyMark() string {
	switch r.verb {
	case "archive", "diff":
		return shell.FromHistory("")
	case "show", "cat-file":
		if _, file, namesFile := strings.Cut(last(r.ops), ":"); namesFile {
			return shell.FromHistory(file)
		}
	}
	return ""
}

// withHistory adds to the output of a git command that it comes from the history.
func (r *repository) withHistory(out string) string {
	history := r.historyMark()
	if file := option(r.args, "-o", "--output"); history != "" && file != "" {
		r.Written[r.Real(file)] += history
		return out
	}

	if history != "" && out == unknown {
		return history
	}
	return out + history
}

// reportUnpackedOver reports the edits that an archive overwrites in a directory. archive is its content, and members
// are the files to extract, or none for all.
func reportUnpackedOver(sh *shell.Shell, dir, archive string, members []string) {
	targets := []string{dir}
	if len(members) > 0 {
		targets = nil
	}
	for _, member := range members {
		targets = append(targets, dir+"/"+member)
	}

	for _, target := range targets {
		if strings.Contains(archive, shell.FromHistory("")) {
			sh.ReportDiscard(target)
		} else if len(sh.EditedFiles(target)) > 0 {
			// The guard does not read archives, so this one may have other files.
			sh.Guessing(func() { sh.ReportLostEdits(target) })
		}
	}
}

// reportCopiedOver reports the edits that a copy of a file or directory overwrites. As for cp, a source that ends with
// /. or /* means the content of the directory.
func reportCopiedOver(sh *shell.Shell, from, to string) {
	// The call has made this file, as in: sed s/a/b/ f > tmp && mv tmp f.
	if _, written := sh.Written[sh.Real(from)]; written {
		return
	}

	if match.HasSuffix(from, "/.", "/*") {
		from = path.Dir(from)
	} else if isDir, _ := sh.IsDir(to); isDir {
		to += "/" + path.Base(from)
	}

	for _, file := range sh.EditedFiles(to) {
		_, hasCounterpart := sh.IsDir(from + strings.TrimPrefix(file, sh.Real(to)))
		if hasCounterpart {
			sh.ReportLostEdits(file)
		}
	}
}

// reportRevertedPatch reports a diff of the working tree that is applied in reverse.
func reportRevertedPatch(sh *shell.Shell, name string, args []string, in string) {
	applies := name == "patch" || (name == "git" && slices.Contains(args, "apply"))
	if !applies || !has(args, "-R|--reverse") || has(args, "--check|--dry-run|--cached") {
		return
	}

	if strings.Contains(in+sh.Written[sh.Real(last(args))], shell.FromHistory("")) {
		sh.ReportDiscard(".")
	}
}
