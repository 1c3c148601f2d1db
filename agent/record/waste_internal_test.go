package record

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/test/kit/check"
)

func TestIsFailedCheck(t *testing.T) {
	const fail = "--- FAIL: TestCart (0.00s)\n"
	filler := strings.Repeat("ok\n", scannedBytesMax)
	for _, c := range []struct {
		command, output string
		red             bool
	}{
		{"go test ./... 2>&1 | tail", fail, true},
		{"cd web && CI=1 pnpm run test:unit | tail -5", " Tests  \x1b[31m2 failed\x1b[39m | 9 passed (11)", true},
		{"uv run pytest -q | tail -1", "1 failed, 3 passed in 0.2s", true},
		{"cargo clippy 2>&1 | head", "error[E0308]: mismatched types", true},
		{"npx tsc --noEmit; true", "a.ts(1,2): error TS2304: no", true},
		{"go vet ./... | head", "./cart.go:3:2: undefined: total", true},
		{"./gradlew assemble | tail", "BUILD FAILED in 2s", true},
		{"dotnet test | tail", "Failed:     1, Passed:     4", true},
		{"bundle exec rspec | tail", "4 examples, 1 failure", true},
		{"make > log; grep Error log", "make: *** [all] Error 1", true},
		{`bash -lc "go test | tail"`, fail, true},
		{"go test -v", filler + fail, true},
		{"go test -v", fail + filler, true},
		{"go test -v", filler + fail + filler, false},
		{"go test " + strings.Repeat("x", scannedBytesMax-8), fail, true},
		{"go test " + strings.Repeat("x", scannedBytesMax-7), fail, false},
		{"cargo test | tail", "test result: ok. 4 passed; 0 failed; 0 ignored", false},
		{"npm test", "✓ locks after 3 failed logins\n 0 fail", false},
		{"grep FAIL test.log", fail, false},
		{"cat build/test.log | tail", fail, false},
		{"test -f out && sudo tail test.log", fail, false},
		{"docker logs test", fail, false},
		{"git commit -m 'Repair it; go test fails'", fail, false},
		{"cat <<EOF\ngo test\n" + fail + "EOF", fail, false},
		{"", fail, false},
	} {
		for _, form := range []string{`%s`, `{"stdout":%s,"stderr":""}`, `{"llmContent":[{"text":%s}]}`} {
			if got := isFailedCheck(c.command, fmt.Appendf(nil, form, homefile.Marshal(c.output))); got != c.red {
				t.Errorf("%.60q with the output %.60q in %s: red is %v, want %v", c.command, c.output, form, got, c.red)
			}
		}
	}
}

func TestObserveResult_DetectsRepeatsAndReverts(t *testing.T) {
	patch := func(from, to string) string {
		return fmt.Sprintf(`{"command":"*** Begin Patch\n*** Update File: a\n@@\n-%s\n+%s\n*** End Patch"}`, from, to)
	}
	var seen store.Turn
	add := func(input, output string) string {
		in, err := policy.ParseInput([]byte(input))
		check.NoError(t, err)
		return observeResult(&policy.Call{Input: in}, Result{Output: []byte(output)}).addTo(&seen)
	}

	for _, c := range []struct{ input, output, wasted string }{
		{`{"command":"ls","description":"List"}`, "a PGID: 12", ""},
		{`{"command":"ls"}`, "a b PGID: 12", ""},
		{`{"command":"ls","description":"List again"}`, "a PGID: 345", wastedRepeated},
		{`{"file_path":"a","old_string":"1","new_string":"2"}`, "", ""},
		{`{"file_path":"b","old_string":"2","new_string":"1"}`, "", ""},
		{`{"file_path":"a","old_string":"2","new_string":"1"}`, "", wastedReverted},
		{patch("x", "y"), "", ""},
		{patch("y", "x"), "", wastedReverted},
	} {
		if got := add(c.input, c.output); got != c.wasted {
			t.Errorf("%s with the output %q is %q, want %q", c.input, c.output, got, c.wasted)
		}
	}

	for between, want := range map[int]string{marksMax - 1: wastedRepeated, marksMax: ""} {
		seen = store.Turn{}
		for i := range between + 1 {
			add(`{}`, fmt.Sprint(i))
		}
		if got := add(`{}`, "0"); got != want {
			t.Errorf("a repeat after %d other calls is %q, want %q", between, got, want)
		}
	}
}
