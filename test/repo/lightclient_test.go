package repo

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
)

// findLightClientBypasses finds calls of functions that take their caller's word, outside the packages that may make
// them.
func findLightClientBypasses(t *testing.T, root string, callers map[string]string) (findings []string) {
	t.Helper()
	for _, file := range files(t, root, `\.go$`) {
		pkg := path.Dir(file)
		if strings.HasSuffix(file, "_test.go") || matches("sim/... test/...", pkg) {
			continue
		}

		text := read(t, root, file)
		for _, call := range slices.Sorted(maps.Keys(callers)) {
			if strings.Contains(text, call) && !matches(callers[call], pkg) {
				findings = append(findings, fmt.Sprintf("%s calls %s): use certificate.Client", file, call))
			}
		}
	}
	return findings
}

// The state machine checks single steps and quorums itself, so the types cannot demand a light client.
func TestLightClient_IsNotBypassed(t *testing.T) {
	callers := map[string]string{
		".CheckStep(":          "fsm/children protocol/certificate",
		".CheckQuorum(":        "fsm/children fsm/documents protocol/certificate protocol/federation",
		"fsm.BeginImport(":     "fsm/snapshot",
		".RecordVerification(": "consensus/follow",
		"certificate.Verify(":  "consensus/attest",
	}
	expectNone(t, findLightClientBypasses(t, repository, callers))

	planted := plant(t, map[string]string{"node/sync.go": "fsm.BeginImport(ctx)"})
	expect(t, findLightClientBypasses(t, planted, callers), "node/sync.go calls fsm.BeginImport()")
}
