package programs

import (
	"cmp"
	"encoding/base64"
	"strings"
	"unicode/utf16"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/shell"
)

// removeItem handles rd, del and Remove-Item. Their options begin with / or may be abbreviated.
func removeItem(s *shell.Shell, args []string, in string) string {
	tree := args[0] == "rd"
	var paths []string
	for _, a := range args[1:] {
		switch lower := strings.ToLower(a); {
		case lower == "/s" || strings.HasPrefix(lower, "-r"):
			tree = true
		case match.HasPrefix(lower, "-path:", "-literalpath:"):
			paths = append(paths, a[strings.IndexByte(a, ':')+1:])
		case len(a) == 2 && a[0] == '/', strings.HasPrefix(a, "-"):
		default:
			paths = append(paths, a)
		}
	}

	if args[0] == "rmdir" && !tree { // deletes only empty folders
		return ""
	}
	if len(paths) == 0 {
		paths = []string{in}
	}

	for p := range strings.FieldsFuncSeq(strings.Join(paths, ","), func(r rune) bool { return r == ',' || r == '\n' }) {
		if _, unseen := mark.Only(p); unseen && tree {
			report(s, effect.Delete, effect.Files, effect.UnknownPlace, true, p)
		}
		remove(s, p, tree)
	}

	return ""
}

// filter handles cmdlets that select and sort the output of another one. Their operands are not files.
func filter(_ *shell.Shell, args []string, in string) string {
	ops := operands(args[1:], "-First", "-Last", "-Skip")
	if len(ops) == 1 && strings.EqualFold(ops[0], "name") || has(args, "-Property=Name|-ExpandProperty=Name") {
		if mark.Has(in, mark.Secrets) { // only the names of the variables
			return unknown
		}
		return in
	}

	m, ok := mark.First(in, mark.Secrets)
	if where, name := mark.SplitOrigin(m.Detail); ok && where == effect.UnknownPlace && len(ops) > 1 && asksSecret(last(ops)) { // Name -match 'KEY|TOKEN'
		return mark.New(mark.Secrets, mark.Origin(effect.Local, name))
	}
	return in
}

// named handles cmdlets that find processes or packages by name, for another cmdlet that ends or removes them.
func named(_ *shell.Shell, args []string, _ string) string {
	return strings.Join(operands(args[1:]), "\n")
}

// uninstall handles package managers of Windows. Removing a Linux distribution deletes all files in it.
func uninstall(s *shell.Shell, args []string, in string) string {
	text := strings.ToLower(strings.Join(args[1:], " ") + " " + mark.Readable(in))
	if (args[0] != "winget" || match.In(first(operands(args[1:])), "uninstall", "remove", "rm")) &&
		match.Contains(text, "ubuntu", "debian", "kali", "suse", "fedora", "almalinux", "archlinux", "windowssubsystemforlinux", "docker.dockerdesktop", "virtualbox") {
		report(s, effect.Delete, effect.Data, effect.Local, true, text)
	}
	return described(s, args[0], args[1:], in)
}

// positional returns the operands of a cmdlet in their usual order, including named ones.
func positional(args []string) []string {
	ops := operands(args[1:], "-Encoding", "-Value", "-Path", "-LiteralPath", "-FilePath", "-Destination", "-Filter", "-Include")
	if from := option(args, "-Path", "-LiteralPath", "-FilePath"); from != "" {
		ops = append([]string{from}, ops...)
	}
	if to := option(args, "-Value", "-Destination"); to != "" {
		ops = append(ops, to)
	}
	return ops
}

// newItem returns the path of the new file or folder.
func newItem(_ *shell.Shell, args []string, _ string) string {
	return cmp.Or(option(args, "-Path"), first(operands(args[1:], "-ItemType", "-Type", "-Name", "-Value", "-Target"))) + "/" + option(args, "-Name")
}

func setContent(s *shell.Shell, args []string, in string) string {
	ops := positional(args)
	if len(ops) > 1 {
		in = strings.Join(ops[1:], " ")
	}

	switch {
	case len(ops) == 0:
	case args[0] == "Add-Content" || has(args, "-Append"):
		s.Append(ops[0], in)
	default:
		s.Write(ops[0], in)
	}

	return ""
}

// moveItem handles Move-Item. Its files may come from a pipe.
func moveItem(s *shell.Shell, args []string, in string) string {
	ops := positional(args)
	if len(ops) == 1 {
		ops = append(strings.Split(strings.TrimSpace(in), "\n"), ops[0])
	}
	return move(s, append([]string{"mv"}, ops...), "")
}

// windowsShell follows the text after powershell -Command, -EncodedCommand or cmd /c.
func windowsShell(s *shell.Shell, args []string, in string) string {
	if m, ok := mark.First(in, mark.Download, mark.Decoded); ok && last(args) == "-" {
		runUnknown(s, m)
		return unknown
	}

	const encodedCommand = "-encodedcommand" // PowerShell accepts any prefix of it
	for i, a := range args {
		rest := strings.Join(args[min(i+1, len(args)):], " ")
		switch lower := strings.ToLower(a); {
		case match.In(lower, "-command", "-c", "/c", "/k"):
			return s.Sub().PowerShell(rest, in)
		case strings.HasPrefix(lower, "-e") && strings.HasPrefix(encodedCommand, lower), lower == "-ec":
			b, err := base64.StdEncoding.DecodeString(strings.TrimSpace(rest))
			if err != nil {
				runUnknown(s, mark.Mark{Kind: mark.Decoded})
				return unknown
			}
			units := make([]uint16, len(b)/2)
			for j := range units {
				units[j] = uint16(b[2*j]) | uint16(b[2*j+1])<<8
			}
			return s.Sub().PowerShell(mark.Clean(string(utf16.Decode(units))), in)
		}
	}

	if len(args) > 1 && args[1][0] != '-' && args[1][0] != '/' {
		return s.Sub().PowerShell(strings.Join(args[1:], " "), in)
	}
	return unknown
}

// mirror handles robocopy.
func mirror(s *shell.Shell, args []string, _ string) string {
	if text := strings.ToLower(strings.Join(args, " ")); len(args) > 2 && (strings.Contains(text, "/mir") || strings.Contains(text, "/purge")) {
		remove(s, args[2]+"/*", true)
	}
	return ""
}
