package programs

import (
	"strings"

	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
)

// commandLines lists the programs with a function of their own that have sub-commands and options for a dry run. For
// other such programs, such as rm, sh and curl, --help may be an operand, the value of an option, or an argument of a
// script.
var commandLines = lexicon.List("command-lines")

// isHelpOrDryRun reports whether a command only prints its help or version, or only says what it would do.
func isHelpOrDryRun(name string, args []string) bool {
	if len(args) == 0 || name == "" || name == "shutdown" { // shutdown -h halts
		return false
	}

	last := args[len(args)-1]
	if len(args) == 1 && match.In(last, "--help", "--version", "-h", "-V") {
		return true
	}

	cmdlet := name[0] >= 'A' && name[0] <= 'Z' && strings.Contains(name, "-")
	runsAnother := len(args) > 2 && match.In(first(operands(args)), "run", "exec", "compose")
	switch {
	case cmdlet:
		return has(args, "-WhatIf")
	case handlerFor(name) != nil && !match.In(name, commandLines...):
		return false
	case handlerFor(name) != nil && runsAnother && !match.In(name, "npm", "pnpm", "yarn"):
		return false // the arguments belong to another program
	case match.In(name, "aws", "gcloud", "gsutil") && last == "help",
		args[0] == "help" && !strings.Contains(strings.Join(args, ""), "/"):
		return true
	case len(args) < 3 && last == "-h", match.In(name, "apt", "apt-get") && has(args, "-s|--simulate"):
		return true
	}
	return hasHelpOrDryRun(args)
}

// hasHelpOrDryRun reports whether an option asks for help, the version or a dry run, and no option takes that back.
func hasHelpOrDryRun(args []string) bool {
	tells := false
	for i, arg := range args {
		option, value, _ := strings.Cut(arg, "=")
		if match.In(option, "--help", "-h") && match.In(strings.ToLower(value), "false", "f", "0") { // the command runs
			return false
		}

		switch option {
		case "--":
			return tells
		case "--help", "--version":
			// In "yank --version 1.0", the option selects a version. After another option, it may be only a value.
			operandFollows := i+1 < len(args) && !strings.HasPrefix(args[i+1], "-")
			selectsVersion := option == "--version" && (value != "" || operandFollows)
			mayBeValue := strings.HasPrefix(last(args[:i]), "-")
			tells = tells || i == 0 || (!selectsVersion && !mayBeValue)
		case "--dry-run", "--dryrun", "--what-if":
			isOff := match.In(strings.ToLower(value), "none", "false", "no", "off", "0", "f")
			if isOff || (option == "--what-if" && value != "") {
				return false
			}
			tells = true
		case "--no-dry-run", "--no-dryrun":
			return false
		}
	}

	return tells
}
