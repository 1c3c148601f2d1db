package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// fakeGo stands in for the go command. It fails to build the program $BROKEN. Its tests print $TESTS and fail, unless
// that is empty. Its simulators report $SOUND or $MUTATED for seed 2, and no violation for other seeds.
const fakeGo = `#!/bin/sh
if [ "$1" = test ]; then echo "$TESTS"; [ -z "$TESTS" ]; exit; fi
while [ "$1" != -o ]; do shift; done
[ "${2##*/}" != "$BROKEN" ] || { echo "syntax error"; exit 1; }
cat > "$2" <<'END'
#!/bin/sh
case "${0##*/} $4" in
"sound --seed=2") echo "${SOUND:-null}" ;;
"mutated --seed=2") echo "${MUTATED:-null}"; exit 1 ;;
*) echo {} ;;
esac
END
chmod +x "$2"
`

func TestRun_ReportsWhoNoticesMutant(t *testing.T) {
	check.E2E(t)
	bin := t.TempDir()
	check.NoError(t, os.WriteFile(filepath.Join(bin, "go"), []byte(fakeGo), 0o700))
	t.Setenv("PATH", bin+string(os.PathListSeparator)+os.Getenv("PATH"))
	t.Chdir("../..")

	const (
		fails = "--- FAIL: TestLock (0.00s)"
		one   = `{"failures": [{"violations": [{"invariant": "liveness"}]}]}`
		two   = `{"failures": [{"violations": [{"invariant": "liveness"}, {"invariant": "no forks"}]}]}`
	)
	for _, c := range []struct{ name, only, broken, tests, sound, mutated, wantOut, wantErr string }{
		{name: "both notice", tests: fails, sound: one, mutated: two, wantOut: "TestLock\n  generator  run 2, seed 2: no forks\n"},
		{name: "the violation needs no mutant", tests: fails, sound: one, mutated: one, wantOut: "not noticed in 3 runs"},
		{name: "the tests pass", wantOut: "NOT NOTICED", wantErr: "no test notices it"},
		{name: "the tests do not compile", tests: "[build failed]", wantOut: "NOT NOTICED", wantErr: "the tests did not run"},
		{name: "the mutated simulator crashes", tests: fails, mutated: "panic", wantErr: "seed 2 has no result"},
		{name: "the sound simulator crashes", tests: fails, sound: "panic", mutated: one, wantErr: "seed 2 has no result"},
		{name: "the mutant does not compile", broken: "mutated", wantErr: "it does not compile: exit status 1\nsyntax error"},
		{name: "the simulator does not compile", broken: "sound", wantErr: "build the simulator"},
		{name: "no such mutant", only: "meteor", wantErr: `no mutant's name begins with "meteor"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("BROKEN", c.broken)
			t.Setenv("TESTS", c.tests)
			t.Setenv("SOUND", c.sound)
			t.Setenv("MUTATED", c.mutated)

			var out strings.Builder
			err := run(t.Context(), &out, options{only: cmp.Or(c.only, mutants()[0].name), seed: 1, runs: 3})
			if (err == nil) != (c.wantErr == "") || !strings.Contains(fmt.Sprint(err), c.wantErr) {
				t.Errorf("got the error %v, want %q", err, c.wantErr)
			}
			if !strings.Contains(out.String(), c.wantOut) {
				t.Errorf("got the output %q, want %q in it", &out, c.wantOut)
			}
		})
	}
}

func TestMutant_OverlayChangesExactlyOnePlace(t *testing.T) {
	t.Chdir(t.TempDir())
	const source = "if locked && locked || signed {"
	check.NoError(t, os.WriteFile("lock.go", []byte(source), 0o600))

	for want, stale := range map[string]edit{
		"0 times, want once": {"lock.go", "voted", "true"},
		"2 times, want once": {"lock.go", "locked", "true"},
		"no such file":       {"moved.go", "signed", "true"},
	} {
		if _, err := (mutant{edits: []edit{stale}}).writeOverlay(t.TempDir()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v gives %v, want %q", stale, err, want)
		}
	}

	path, err := mutant{edits: []edit{{"lock.go", "signed", "true"}}}.writeOverlay(t.TempDir())
	check.NoError(t, err)
	var overlay struct{ Replace map[string]string }
	check.NoError(t, json.Unmarshal(check.Must(os.ReadFile(path)), &overlay))

	mutated, original := check.Must(os.ReadFile(overlay.Replace["lock.go"])), check.Must(os.ReadFile("lock.go"))
	if string(mutated) != "if locked && locked || true {" || string(original) != source {
		t.Errorf("the overlay has %q and the working tree %q", mutated, original)
	}
}
