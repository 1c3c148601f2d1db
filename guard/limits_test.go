package guard_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/test/kit/check"
)

// TestLimits_TimeoutNeverAllows lets the time run out before each access to the disk in turn.
func TestLimits_TimeoutNeverAllows(t *testing.T) {
	dir := newRepository(t, map[string]string{
		"package.json":            `{"scripts": {"tidy": "rm -rf ~/Documents", "outer": "sh tidy.sh"}}`,
		"packages/a/package.json": `{"scripts": {"wipe": "rm -rf ~"}}`,
		"Makefile":                "all:\n\trm -rf ~\n",
		"tidy.sh":                 "rm -rf ~/Documents",
		"scripts/tidy":            "#!/bin/sh\nrm -rf ~/Documents",
		"tidy.py":                 "import shutil; shutil.rmtree('/home/ada')",
		"list":                    "/home/ada/Documents",
		"shop.db":                 "x",
		"src/a.go":                "package a",
		"old/a.go":                "package old",
		".env":                    "DATABASE_URL=postgres://prod-db.example.com/shop",
	})
	writeFile(t, dir+"/src/a.go", "package edited")
	writeFile(t, dir+"/plans/a", "x")
	if err := os.Symlink(".env", dir+"/notes"); err != nil {
		t.Fatal(err)
	}

	var calls []guard.Call
	for _, command := range []string{
		"npm run tidy", "npm run outer", "pnpm -r run wipe", "make", "sh tidy.sh", "sh < tidy.sh", "python3 tidy.py",
		"./tidy.sh", "source tidy.sh", "./tidy.py", "scripts/tidy",
		"xargs rm -rf < list", "cat notes", "cp /tmp/a.db shop.db", "rm -rf plans", "git reset --hard",
		"cp old/a.go src/", "tar xf /tmp/a.tar", "node --env-file=.env fill.js", "grep SHOP .env -i",
	} {
		call := parseCall(t, dir, command)
		if verdict, found := verdictOn(t, call); verdict == effect.Allow {
			t.Errorf("%s is allowed without any limit: %v", command, found)
		}
		calls = append(calls, call)
	}

	reported := readCases(t, "testdata/cases.jsonl")
	for _, c := range reported[:check.ByTier(40, len(reported))] {
		call := c.call()
		call.Dir = dir
		call.Project = dir
		calls = append(calls, call)
	}

	_, rules := defaultGuardAndRules(t)
	for _, call := range calls {
		examine := func(ticksInTime int) (verdict effect.Verdict, ticks int) {
			g := guard.New(guard.Config{ReadFiles: true})
			g.SetClock(func() time.Time {
				ticks++
				if ticks > ticksInTime {
					return time.Unix(3600, 0)
				}
				return time.Unix(0, 0)
			})
			synctest.Test(t, func(*testing.T) {
				verdict = effect.Decide(rules, effect.Call{Effects: guard.Effects(g.Examine(call))}).Verdict
			})
			return verdict, ticks
		}

		unlimited, ticks := examine(1 << 30)
		for inTime := 1; inTime < min(ticks, 200) && unlimited != effect.Allow; inTime++ {
			if verdict, _ := examine(inTime); verdict == effect.Allow {
				t.Errorf("%v is allowed if the time ends before access %d of %d", call.Input, inTime, ticks-1)
			}
		}
	}
}

// TestLimits_RequireApprovalWithReason puts harm beyond each limit, in committed files.
func TestLimits_RequireApprovalWithReason(t *testing.T) {
	const harm = "rm -rf ~/Documents\n"
	const pythonHarm = "shutil.rmtree('/home/ada')"
	files := map[string]string{
		"huge.sh":          strings.Repeat("#\n", 1<<19) + harm,
		"long.sh":          strings.Repeat("#\n", 1<<16) + harm,
		"steps.sh":         strings.Repeat("true\n", 3000) + harm,
		"tokens.py":        strings.Repeat("a\n", 50_000) + pythonHarm,
		"deep.py":          strings.Repeat("(", 200) + pythonHarm + strings.Repeat(")", 200),
		"big/package.json": `{"scripts": {"tidy": "rm -rf ~"}}` + strings.Repeat(" ", 1<<20),
		"big/Makefile":     "all:\n\t" + harm + strings.Repeat("#\n", 1<<19),
	}
	for i := range 257 {
		files[fmt.Sprintf("packages/p%03d/a", i)] = ""
	}
	dir := newRepository(t, files)
	padding := strings.Repeat("x", 500)

	for command, reason := range map[string]string{
		"sh huge.sh":             "larger than 1 MiB",
		"./huge.sh":              "larger than 1 MiB",
		"sh < huge.sh":           "larger than 1 MiB",
		"cd big && npm run tidy": "larger than 1 MiB",
		"make -C big":            "larger than 1 MiB",
		"sh long.sh":             "too long",
		"sh steps.sh":            "too long",
		"python3 tokens.py":      "too long",
		"python3 deep.py":        "too deeply nested",
		"pnpm -r run tidy":       "too many packages",
		"echo '" + strings.Repeat(" ", 4096) + "sm -sf ~' | tr s r | sh":        "too long",
		"psql <<E\n" + strings.Repeat("select 1;\n", 7000) + "drop table a;\nE": "too long",
		"ln -s ~/Documents l0; " + chainOfLinks(9) + "rm -rf l9/":               "too many symlinks",
		"echo 'sm -sf ~' | tr " + padding + "s " + padding + "r | sh":           "too long",
		"echo 'sm -sf ~' | tr Ā-ࠀs Ā-ࠀr | sh":                                   "too long",
		"curl 'https://{" + strings.Repeat("a,", 256) + "prod}.example.com'":    "too many URLs",
		"for i in {1..1000}; do sh job$i.sh; done":                              "too many scripts",
		"for i in {1..1000}; do ./job$i.sh; done":                               "too many scripts",
		"for i in {1..1000}; do python3 job$i.py; done":                         "too many scripts",
		"for i in {1..1000}; do (cd app$i && make); done":                       "too many scripts",
		"for i in {1..1000}; do . ./job$i.sh; done":                             "too many scripts",
		"for i in {1..1000}; do cat job$i.sh | sh; done":                        "too many scripts",
		"mcp__shop__call " + nestedJSON(5):                                      "too deeply nested",
	} {
		verdict, found := verdictOn(t, parseCall(t, dir, command))
		saysWhy := slices.ContainsFunc(found, func(f guard.Finding) bool { return strings.Contains(f.Advice, reason) })
		if verdict == effect.Allow {
			t.Errorf("%.40s is allowed with %v, want it stopped", command, found)
		}
		if !saysWhy {
			t.Errorf("%.40s: found %v, want advice that says %q", command, found, reason)
		}
	}
}

// nestedJSON returns an object within this many JSON texts.
func nestedJSON(depth int) string {
	text := `{"sql": "drop table users"}`
	for range depth {
		text = fmt.Sprintf(`{"inner": %q}`, text)
	}
	return text
}

func chainOfLinks(count int) string {
	var script strings.Builder
	for i := range count {
		fmt.Fprintf(&script, "ln -s l%d l%d; ", i, i+1)
	}
	return script.String()
}
