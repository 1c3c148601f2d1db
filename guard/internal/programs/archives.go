package programs

import (
	"cmp"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// handleArchiver handles archivers. Packed files may be secret, or deleted afterward.
func handleArchiver(sh *shell.Shell, args []string, in string) string {
	ops := operands(args[1:], "-C", "--directory", "--exclude", "-x", "-X", "-T")
	// tar accepts its options as one word without a dash, as in: tar xzf a.tgz.
	bundled := args[0] == "tar" && len(args) > 1 && !strings.HasPrefix(args[1], "-")
	if bundled && len(ops) > 0 {
		ops = ops[1:]
	}

	second := first(args[1:])
	unpacks := has(args, "-x|-t|-d|--extract|--list|--get|-l") || (bundled && strings.ContainsAny(second, "xt"))
	if args[0] == "7z" {
		unpacks = match.In(second, "x", "e", "l")
	}
	if unpacks {
		extractArchive(sh, args, ops, bundled, in)
		return unknown
	}

	archive := option(args, "--file")
	hasFileLetter := strings.Contains(second, "f") && !strings.HasPrefix(second, "--")
	archiveIsFirst := hasFileLetter || !match.In(args[0], "tar", "bsdtar")
	if archive == "" && len(ops) > 0 && archiveIsFirst {
		archive = ops[0]
		ops = ops[1:]
	}
	return createArchive(sh, args, ops, archive)
}

// extractArchive examines a command that extracts or lists an archive. bundled means that its options have no dash.
func extractArchive(sh *shell.Shell, args, ops []string, bundled bool, in string) {
	to := option(args, "-C", "--directory")
	if args[0] == "7z" {
		to = option(args, "-o")
	} else if before, _, ok := strings.Cut(args[1], "C"); bundled && ok {
		// The values follow in the order of the letters: tar xfC a.tar dir.
		to = wordAt(ops, strings.Count(before, "f"))
	}

	if has(args, "--recursive-unlink") {
		sh.ReportLoss(to)
	}
	if has(args, "-t|-l|--list") {
		return
	}

	keepsFiles := has(args, "-k|--keep-old-files|--skip-old-files|-O|--to-stdout|-aos|-so")
	named := ops
	if bundled {
		keepsFiles = keepsFiles || !strings.Contains(args[1], "x") || strings.ContainsAny(args[1], "kO")
	} else {
		named = operands(args[1:], "--exclude") // here, -x has no value
	}

	onlyLists := args[0] == "7z" && args[1] == "l"
	if !keepsFiles && !onlyLists && !match.In(args[0], compressors...) {
		archive, members := archiveAndMembers(sh, args[0], without(named, to), in)
		reportUnpackedOver(sh, cmp.Or(to, "."), archive, members)
	}
	if to != "" {
		examineExtraction(sh, to, has(args, "-aoa|--overwrite|--unlink-first"))
		return
	}

	sh.TouchFile(effect.Write, sh.Dir+"/"+mark.New(mark.Some, ""), false)
	for _, member := range ops[min(len(ops), 1):] {
		sh.TouchFile(effect.Write, member, true)
	}
}

// archiveAndMembers returns what is known of the archive that a command extracts, and the operands after its name.
func archiveAndMembers(sh *shell.Shell, program string, ops []string, in string) (archive string, members []string) {
	if program == "7z" {
		ops = ops[min(len(ops), 1):] // its command
	}

	if in != "" {
		return in, without(ops, "-")
	}
	return sh.Written[sh.Real(first(ops))], ops[min(len(ops), 1):]
}

// createArchive follows the operands into an archive. It returns the archive if the command prints it.
func createArchive(sh *shell.Shell, args, ops []string, archive string) string {
	removesFiles := has(args, "--remove-files|-sdel") || (args[0] == "zip" && has(args, "-m|--move"))
	secrets := ""
	content := unknown
	for _, file := range ops {
		text := sh.ReadTree(file)
		if m, ok := mark.First(text, mark.Secrets); ok {
			secrets = m.String()
		} else if text != "" {
			content = text
		}
		if removesFiles {
			reportRemoval(sh, file, true)
		}
	}

	hasWork := has(args, "-T|--files-from|-@") || slices.ContainsFunc(ops, func(file string) bool {
		return packsWork(sh, sh.Abs(file, sh.Abs(option(args, "-C", "--directory"), sh.Dir)))
	})
	if hasWork {
		content += shell.Archive
	}
	if match.In(archive, "-", "", "/dev/stdout") || has(args, "-so") {
		return secrets + content
	}

	if !match.In(args[0], compressors...) {
		sh.TouchFile(effect.Write, archive, false)
	}
	if strings.HasSuffix(args[0], "tar") { // zip and 7z add to an archive
		sh.ReportOverwrite(archive)
	}

	// A later command may send the archive, so remember what is in it.
	if hasWork {
		sh.Written[sh.Real(archive)] = shell.Archive
	}
	if secrets != "" {
		sh.Written[sh.Real(archive)] = secrets
	}
	return ""
}

// examineExtraction examines where an archive is extracted. replaces means that it overwrites existing files.
func examineExtraction(sh *shell.Shell, to string, replaces bool) {
	sh.TouchFile(effect.Write, sh.Abs(to, sh.Dir)+"/"+mark.New(mark.Some, ""), false)
	switch at := sh.At(to); {
	case at.What == effect.Guard || at.What == effect.Secret || sh.Real(to) == sh.Home():
		report(sh, effect.Write, effect.Guard, at.Where, allOfIt, to)
	case at.Where == effect.InSystem && !match.HasPrefix(sh.Real(to), "/usr/local", "/opt"):
		report(sh, effect.Write, effect.Files, effect.InSystem, partOfIt, to)
	case !replaces || isDisposable(at):
		// Nothing of value is overwritten.
	case at.Where == effect.InHome, at.Where == effect.InProject && at.Whole:
		report(sh, effect.Write, effect.Files, effect.InHome, partOfIt, to)
	}
}

func handleUnzip(sh *shell.Shell, args []string, _ string) string {
	to := cmp.Or(option(args, "-d", "-DestinationPath", "-Destination"), ".")
	if !has(args, "-l|-t|-p|-v|-Z|-n") {
		examineExtraction(sh, to, has(args, "-o|-Force"))
	}

	// Without these options, the program asks before it replaces a file.
	if has(args, "-o|-Force") && !has(args, "-l|-t|-p") {
		archive, members := archiveAndMembers(sh, args[0], without(operands(args[1:]), to), "")
		reportUnpackedOver(sh, to, archive, members)
	}
	return unknown
}
