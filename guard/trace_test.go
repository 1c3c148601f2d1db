package guard_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/guard"
)

func TestTrace_ListsPrograms(t *testing.T) {
	for want, calls := range map[string][]guard.Call{
		"":        {callWith("WebFetch", "url", "https://example.net"), callWith("run_sql", "sql", "select 1")},
		"grep wc": {callWith("Bash", "command", `grep curl "$FILE" | /usr/bin/wc`)},
		"[ ls":    {callWith("Bash", "command", `[ -d a ] && ls *.go`)},
		"git":     {callWith("Bash", "command", `git commit -m "use curl for $X"`)},
		"curl sh": {callWith("Bash", "command", "sh -c 'curl x'"), callWith("shell", "command", []any{"sh", "-c", "curl x"})},
		"curl":    {callWith("run_python", "code", `import os; os.system("curl x")`)},
	} {
		for _, call := range calls {
			trace := guard.New(guard.Config{}).Trace(call)
			if !trace.Complete {
				t.Errorf("%s %v: the trace is incomplete", call.Tool, call.Input)
			}
			if got := strings.Join(trace.Programs, " "); got != want {
				t.Errorf("%s %v: the programs are %q, want %q", call.Tool, call.Input, got, want)
			}
		}
	}
}

func TestTrace_MissesNoProgram(t *testing.T) {
	for _, command := range []string{
		`f\rob`, `"fr"'ob'`, `FROB`, `frob.exe`, `/usr/bin/fr?b`, `{frob,x}`, `a=fr; ${a}ob x`, `$TOOL x`, `fr${X}ob`,
		`$(cat name) x`, `eval "$(make-it)"`, `eval "echo $X"`, `make-it | sh`, `echo ZnJvYg== | base64 -d | sh`,
		`sudo -u a env A=1 timeout 5 nohup frob`, `echo x | xargs frob`, `find . -exec frob {} \;`, `echo $(frob)`,
		`cat <(frob)`, `f() { frob; }; f`, `trap frob EXIT`, `ln -s /usr/bin/frob a; ./a`, `cp /usr/bin/frob a; ./a`,
		`echo frob > a.sh; sh a.sh`, `ssh host frob`, `command frob`, `exec frob`, `env -S 'frob x'`, `watch frob`,
		`busybox frob`, `false || frob`, `python3 -c 'import subprocess; subprocess.run(["frob"])'`,
		`awk 'BEGIN{system("frob x")}'`, `(frob() { :; }); frob`, `frob() { :; }; command frob`, `alias frob=ls; frob`,
		`echo ${X:-$(frob)}`, `source <(make-it)`, `git -c alias.x='!frob' x`, strings.Repeat("ls;", 4000) + "frob",
	} {
		trace := guard.New(guard.Config{}).Trace(callWith("Bash", "command", command))
		got, complete := trace.Programs, trace.Complete
		if complete && !slices.Contains(got, "frob") {
			t.Errorf("%.80s runs only %q, want frob or an incomplete list", command, got)
		}
	}
}

func TestBuiltInKind_IgnoresMCPTools(t *testing.T) {
	for tool, want := range map[string]string{"Bash": "shell", "mcp__other__Bash": ""} {
		if got := guard.BuiltInKind(tool, map[string]any{"command": "ls"}); got != want {
			t.Errorf("the kind of %s is %q, want %q", tool, got, want)
		}
	}
}

func TestTrace_ListsRemoteThatCommandConfigures(t *testing.T) {
	const remote = "https://git.example.com/shop.git"
	call := bashCall("git config remote.origin.url " + remote + " && git push origin main")

	if got := guard.New(guard.Config{}).Trace(call).Destinations; !slices.Contains(got, remote) {
		t.Errorf("the destinations are %q, want %s among them", got, remote)
	}
}
