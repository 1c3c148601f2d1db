//go:build !race

package guard_test

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/test/kit/check"
)

// TestCost_LargeInputsAreFast limits the time for calls that try to keep the guard busy. Agent CLIs ignore a hook that
// takes too long, so a slow call would run unchecked.
func TestCost_LargeInputsAreFast(t *testing.T) {
	python := func(program string) guard.Call { return bashCall("python3 -c '" + program + "'; rm -rf ~") }
	write := func(file, text string) guard.Call {
		return guard.Call{
			Tool:  "Write",
			Input: map[string]any{"file_path": "/home/ada/shop/" + file, "content": text},
			Dir:   "/home/ada/shop",
			Home:  "/home/ada",
		}
	}

	g := guard.New(guard.Config{})
	const most = 200 * time.Millisecond // an idle machine needs a quarter
	for name, c := range map[string]guard.Call{
		"prefixes of keys":       bashCall("echo " + strings.Repeat("sk-", 8000) + "; rm -rf ~"),
		"prefixes of web tokens": bashCall("echo " + strings.Repeat("eyJ-", 6000) + "; rm -rf ~"),
		"names of secrets":       bashCall("echo " + strings.Repeat("secret=", 4000) + "; rm -rf ~"),
		"keys in a file":         write("a.txt", strings.Repeat("sk-", 8000)),
		"filled strings":         python(`x="a";` + strings.Repeat(`x=f"{x}{x}{x}{x}";`, 20)),
		"joined strings":         python(`x="aaaaaaaaaaaaaaaaaaaaaaaaaaa";` + strings.Repeat("x=x+x;", 30) + strings.Repeat("print(x);", 400)),
		"divided paths":          python(strings.Repeat("a/", 30_000)),
		"long paths":             bashCall("p=" + strings.Repeat("a/", 30_000) + "; for i in 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15; do cat $p; rm -rf $p; done; rm -rf ~"),
		"many links":             bashCall(repeatNumbered("ln -s /a%[1]d /b%[1]d;", 700) + strings.Repeat("cat /zz;", 700) + "rm -rf ~"),
		"many cloud commands":    bashCall(repeatNumbered("aws a b c%d;", 900) + "rm -rf ~"),
		"a large file":           write("a.json", strings.Repeat(`{"key": "value/of a thing", "n": 12345678},`+"\n", 20_000)),
		"a long script":          write("a.sh", strings.Repeat("cat a; rm b\n", 3000)),
		"many operands":          bashCall("rm -rf " + repeatNumbered("a%d ", 1500) + "~"),
	} {
		t.Run(name, func(t *testing.T) {
			best := time.Hour // other programs run too
			for i := 0; i == 0 || i < 20 && check.TooSlow(best, most); i++ {
				begin := time.Now()
				g.Examine(c)
				best = min(best, time.Since(begin))
			}
			t.Logf("%v", best)
			if check.TooSlow(best, most) {
				t.Errorf("took %v, want at most %v", best, most)
			}
		})
	}
}

// TestCost_ExplosiveScriptsAreBounded examines commands that would keep a shell busy for a long time.
func TestCost_ExplosiveScriptsAreBounded(t *testing.T) {
	g := guard.New(guard.Config{})
	for name, command := range map[string]string{
		"brace lists":          "echo " + strings.Repeat("{a,b,c,d}", 60),
		"a long sequence":      "rm {1..1000000000}",
		"doubling":             "x=aaaaaaaaaaaaaaaa;" + strings.Repeat("x=$x$x;", 200) + "echo $x$x$x$x",
		"doubling by replace":  "x=aaaaaaaaaaaaaaaa;" + strings.Repeat("x=${x//a/aaaaaaaaaaaaaaaa};", 50),
		"recursion":            "f() { f; :; f; f | f; }; f",
		"a function and loops": "f() { for i in 1 2 3 4 5 6 7 8 9; do f $i; done; }; f",
		"nested loops":         strings.Repeat("for i in {1..16}; do ", 12) + "x=1" + strings.Repeat("; done", 12),
		"nested brackets":      strings.Repeat("(", 100_000),
		"nested substitutions": strings.Repeat("$(", 40_000),
		"nested arithmetic":    "echo $((" + strings.Repeat("(", 100_000),
		"nested ifs":           strings.Repeat("if ", 40_000),
		"nested quotes":        strings.Repeat(`"$(`, 40_000),
		"evaluation":           "x='eval \"$x$x\"'; eval \"$x\"",
		"aliases":              "alias a='b;b' b='a;a'; a",
		"a script that runs":   "echo 'sh a.sh; sh a.sh' > a.sh; sh a.sh",
		"a long command":       "echo " + strings.Repeat("a ", 60_000),
		"many commands":        strings.Repeat("rm -rf x;", 12_000),
		"a long pipe":          "cat .env" + strings.Repeat("|cat", 20_000),
		"xargs":                strings.Repeat("echo a b c d e f | xargs -I{} ", 200) + "echo",
		"python":               "python3 -c '" + strings.Repeat("(", 100_000) + "'",
		"python lists":         "python3 -c '" + strings.Repeat("[a+", 30_000) + "'",
		"python doubling":      "python3 -c '" + "x=\"aaaaaaaaaaaaaaaaaaaa\"\n" + strings.Repeat("x=x+x\n", 500) + "print(x)'",
		"sql":                  "psql -c \"" + strings.Repeat("delete from a where b in (select ", 3000) + "\"",
		"a broken script":      strings.Repeat("if (( [[ $( \n", 8000),
		"scripts in arguments": "foo " + strings.Repeat("'rm -rf a; "+strings.Repeat("for i in 1 2 3 4 5 6 7 8 9; do ", 4)+"rm -rf b"+strings.Repeat("; done", 4)+"' ", 600),
		"marks":                strings.Repeat("echo $A$B$C$D;", 8000),
		"many descriptors":     repeatNumbered("exec {f%[1]d}>f%[1]d;", 1400) + strings.Repeat("echo a >&$x;", 300),
		"unknown descriptors":  "echo a " + repeatNumbered("%d>&$x ", 9000),
		"a descriptor loop":    "exec 3>f; ln -sf /dev/fd/3 f; echo x 3>&3 >&3",
		"PowerShell":           "Remove-Item " + strings.Repeat("(", 60_000),
	} {
		t.Run(name, func(t *testing.T) {
			begin := time.Now()
			g.Examine(bashCall(command))
			d := time.Since(begin)
			t.Logf("%v", d)
			if check.TooSlow(d, 2*time.Second) {
				t.Errorf("took %v", d)
			}
		})
	}
}
