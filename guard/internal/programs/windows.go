package programs

import (
	"cmp"
	"encoding/base64"
	"strings"
	"unicode/utf16"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// handleRemoveItem handles rd, del and Remove-Item. Their options begin with / or may be abbreviated.
func handleRemoveItem(sh *shell.Shell, args []string, in string) string {
	tree := args[0] == "rd"
	var paths []string
	for _, arg := range args[1:] {
		switch lower := strings.ToLower(arg); {
		case lower == "/s" || strings.HasPrefix(lower, "-r"):
			tree = true
		case match.HasPrefix(lower, "-path:", "-literalpath:"):
			paths = append(paths, arg[strings.IndexByte(arg, ':')+1:])
		case len(arg) == 2 && arg[0] == '/', strings.HasPrefix(arg, "-"):
		default:
			paths = append(paths, arg)
		}
	}

	if args[0] == "rmdir" && !tree { // deletes only empty directories
		return ""
	}
	if len(paths) == 0 {
		paths = []string{in}
	}

	for file := range strings.FieldsFuncSeq(strings.Join(paths, ","), oneOf(",\n")) {
		if _, unseen := mark.Only(file); unseen && tree {
			report(sh, effect.Delete, effect.Files, effect.UnknownPlace, allOfIt, file)
		}
		reportRemoval(sh, file, tree)
	}

	return ""
}

// handleFilterCmdlet handles cmdlets that select and sort the output of another one. Their operands are not files.
func handleFilterCmdlet(_ *shell.Shell, args []string, in string) string {
	ops := operands(args[1:], "-First", "-Last", "-Skip")
	if (len(ops) == 1 && strings.EqualFold(ops[0], "name")) || has(args, "-Property=Name|-ExpandProperty=Name") {
		if mark.Has(in, mark.Secrets) { // only the names of the variables
			return unknown
		}
		return in
	}

	m, ok := mark.First(in, mark.Secrets)
	where, name := mark.SplitSource(m.Detail)
	isEnvironment := ok && where == effect.UnknownPlace
	if isEnvironment && len(ops) > 1 && asksSecret(last(ops)) { // Name -match 'KEY|TOKEN'
		return mark.New(mark.Secrets, mark.Source(effect.Local, name))
	}
	return in
}

// handleLookupCmdlet handles cmdlets that find processes or packages by name, for another cmdlet that ends or removes
// them.
func handleLookupCmdlet(_ *shell.Shell, args []string, _ string) string {
	return strings.Join(operands(args[1:]), "\n")
}

// handleUninstall handles package managers of Windows. Removing a Linux distribution deletes all files in it.
func handleUninstall(sh *shell.Shell, args []string, in string) string {
	text := strings.ToLower(strings.Join(args[1:], " ") + " " + mark.Readable(in))
	removes := args[0] != "winget" || match.In(first(operands(args[1:])), "uninstall", "remove", "rm")
	holdsMachines := match.Contains(text, "ubuntu", "debian", "kali", "suse", "fedora", "almalinux", "archlinux",
		"windowssubsystemforlinux", "docker.dockerdesktop", "virtualbox")
	if removes && holdsMachines {
		report(sh, effect.Delete, effect.Data, effect.Local, allOfIt, text)
	}
	return applyTable(sh, args[0], args[1:], in)
}

// cmdletOperands returns the operands of a cmdlet in their usual order, including named ones.
func cmdletOperands(args []string) []string {
	ops := operands(args[1:], "-Encoding", "-Value", "-Path", "-LiteralPath", "-FilePath", "-Destination", "-Filter",
		"-Include")
	if from := option(args, "-Path", "-LiteralPath", "-FilePath"); from != "" {
		ops = append([]string{from}, ops...)
	}
	if to := option(args, "-Value", "-Destination"); to != "" {
		ops = append(ops, to)
	}
	return ops
}

// handleNewItem returns the path of the new file or directory.
func handleNewItem(_ *shell.Shell, args []string, _ string) string {
	ops := operands(args[1:], "-ItemType", "-Type", "-Name", "-Value", "-Target")
	return cmp.Or(option(args, "-Path"), first(ops)) + "/" + option(args, "-Name")
}

func handleSetContent(sh *shell.Shell, args []string, in string) string {
	ops := cmdletOperands(args)
	if len(ops) > 1 {
		in = strings.Join(ops[1:], " ")
	}

	switch {
	case len(ops) == 0:
	case args[0] == "Add-Content" || has(args, "-Append"):
		sh.Append(ops[0], in)
	default:
		sh.Write(ops[0], in)
	}

	return ""
}

// handleMoveItem handles Move-Item. Its files may come from a pipe.
func handleMoveItem(sh *shell.Shell, args []string, in string) string {
	ops := cmdletOperands(args)
	if len(ops) == 1 {
		ops = append(strings.Split(strings.TrimSpace(in), "\n"), ops[0])
	}
	return handleMove(sh, append([]string{"mv"}, ops...), "")
}

// handleWindowsShell follows the text after powershell -Command, -EncodedCommand or cmd /c.
func handleWindowsShell(sh *shell.Shell, args []string, in string) string {
	if m, ok := mark.First(in, mark.Download, mark.Decoded); ok && last(args) == "-" {
		reportUnknownCode(sh, m)
		return unknown
	}

	const encodedCommand = "-encodedcommand" // PowerShell accepts any prefix of it
	for i, arg := range args {
		rest := sh.Join(args[min(i+1, len(args)):], " ")
		switch lower := strings.ToLower(arg); {
		case match.In(lower, "-command", "-c", "/c", "/k"):
			return sh.Clone().PowerShell(rest, in)
		case strings.HasPrefix(lower, "-e") && strings.HasPrefix(encodedCommand, lower), lower == "-ec":
			b, err := base64.StdEncoding.DecodeString(strings.TrimSpace(rest))
			if err != nil {
				reportUnknownCode(sh, mark.Mark{Kind: mark.Decoded})
				return unknown
			}

			// The script is in UTF-16, with the low byte first.
			units := make([]uint16, len(b)/2)
			for j := range units {
				units[j] = uint16(b[2*j]) | uint16(b[2*j+1])<<8
			}
			return sh.Clone().PowerShell(mark.Clean(string(utf16.Decode(units))), in)
		}
	}

	if len(args) > 1 && !match.HasPrefix(args[1], "-", "/") {
		return sh.Clone().PowerShell(strings.Join(args[1:], " "), in)
	}
	return unknown
}

// handleRobocopy handles robocopy.
func handleRobocopy(sh *shell.Shell, args []string, _ string) string {
	text := strings.ToLower(strings.Join(args, " "))
	if len(args) > 2 && match.Contains(text, "/mir", "/purge") {
		reportRemoval(sh, args[2]+"/*", true)
	}
	return ""
}
