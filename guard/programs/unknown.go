package programs

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/act"
	"github.com/bizra/bizra/guard/code"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/shell"
)

var (
	builders = strings.Fields("go cargo dotnet swift zig cabal stack dart flutter bazel")
	// packaging lists the commands of a project's tools that handle other people's packages.
	packaging = strings.Fields("install i ci add remove uninstall update upgrade audit outdated view info ls list why publish pack config dlx create init")
	gitReads  = strings.Fields(`status log diff show blame grep ls-files ls-tree ls-remote rev-parse rev-list cat-file describe shortlog merge-base check-ignore
		for-each-ref show-ref diff-tree name-rev`)
	// gitLists lists the commands of git that only read if they have no operands.
	gitLists = strings.Fields("branch tag remote reflog")
	// fileMakers lists programs whose functions report only the harm that they do to files.
	fileMakers = strings.Fields("mkdir touch chmod chown ln tar zip unzip gzip")
)

// complete makes the findings from index before on a true account of a command. It adds the effects of ordinary work,
// which no default rule matches, and leaves "unknown" only where it knows nothing better. word is the program as the
// command names it.
func complete(s *shell.Shell, before int, word, name string, args []string, in string) {
	ordinary(s, before, name, args, in)
	ops := operands(args, globals...)
	acts := slices.ContainsFunc(s.Findings[before:], func(f shell.Finding) bool {
		return f.Does != effect.Read && f.What != effect.UnknownThing
	})
	hub := match.In(name, "gh", "glab")
	interpreter := code.Language(name) != ""
	switch {
	case !s.Remote && runsProject(s, word, name, ops):
		report(s, effect.Run, effect.Code, effect.InProject, false, name)
	case acts && (hub || reachOf()[name] != noReach):
	case acts:
		return
	case hub && !match.In(first(ops), hubLocal...), reachOf()[name] >= trialReach && asksService(ops) && !here(s, args, ops):
		s.ReportAbout(effect.Effect{Does: effect.Read, What: effect.Service, Where: effect.Remote}, "")
	case name == "git" && (match.In(first(behind(args, 0, "-C", "-c")), gitReads...) || len(ops) == 1 && match.In(ops[0], gitLists...)):
	case name == "git" && !s.Remote, match.In(name, fileMakers...) && s.At(last(ops)).Where == effect.InProject:
		report(s, effect.Write, effect.Files, effect.InProject, false, "")
	default:
		if interpreter || match.In(name, slices.Concat(commandLines, changers, fileMakers)...) {
			s.ReportAbout(effect.UnknownProgram(), name)
		}
		return
	}

	rest := slices.DeleteFunc(s.Findings[before:], func(f shell.Finding) bool {
		return f.What == effect.UnknownThing && f.Subject == name
	})
	s.Findings = s.Findings[:before+len(rest)]
}

// runsProject reports whether a command runs the project's own code: one of its files, its tests or its scripts.
func runsProject(s *shell.Shell, word, name string, ops []string) bool {
	switch {
	case strings.Contains(word, "/") && isProjectFile(s, word), match.In(name, testers...):
		return true
	case reachOf()[name] == projectReach:
		return !match.In(first(ops), packaging...)
	case match.In(name, builders...):
		return match.In(first(ops), "test", "run", "bench", "generate", "nextest") && !slices.ContainsFunc(ops, func(o string) bool { return strings.Contains(o, "@") })
	}
	return code.Language(name) != "" && code.Language(path.Ext(first(ops))) != "" && isProjectFile(s, first(ops))
}

// isProjectFile reports whether a file is in the project, and not among its installed packages.
func isProjectFile(s *shell.Shell, file string) bool {
	rel, inside := strings.CutPrefix(s.Abs(file, s.Dir), s.Project()+"/")
	return inside && s.Project() != "" && !match.Contains(rel, "node_modules/", "venv/", "vendor/", " ")
}

// asksService reports whether a command of a service's tool only fetches something from the service.
func asksService(ops []string) bool {
	o := act.Parse(subcommands(ops)...)
	return o.Verb == "read" && match.In(o.Word, "get", "list", "ls", "describe", "show", "view", "status", "logs", "history", "top", "events", "search", "whoami")
}
