package frozen_test

import (
	"encoding/json"
	"regexp"
	"testing"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
)

func TestVolumes_SendRecordsOnce(t *testing.T) {
	m := newMachine(t)
	if m == nil {
		return
	}

	m.startTeam()
	operator := m.newOperator()
	operator.awaitLog()

	// After its lease, a container rejoins with its invitation. That expires too, so the test rotates it.
	volumes := corpus.ReadReports(t).Volumes
	leased := volumes["volume.tar.gz"]
	rotated := operator.run("invite", "agent", "--name", "support-bot", "--owner", "shop", "--reusable", "--json")
	leased.Invitation = string(regexp.MustCompile(`bz1\w+`).Find(rotated))
	volumes["volume.tar.gz"] = leased

	for archive, volume := range volumes {
		container := m.newUser(t.TempDir(),
			"BIZRA_INVITATION="+volume.Invitation, "BIZRA_OUTBOX="+corpus.Extract(t, archive))

		// The second start must find nothing to send.
		for _, session := range []string{"first", "second"} {
			container.expectAllowedRead(session)
		}

		var got []string
		for _, call := range corpus.DecodeLines[wire.Call](t, operator.readLog("--session", volume.Conversation)) {
			got = append(got, call.Arguments+" "+call.Result)
		}
		check.Equal(t, got, []string{`{"order":"B-2"} done`, `{"order":"B-3"} done`})
	}
}

// expectAllowedRead runs a guard for one call. The guard fails if it exits with unsent records.
func (u *user) expectAllowedRead(session string) {
	u.t.Helper()
	request := check.Must(json.Marshal(map[string]any{
		"id": 1, "op": "begin", "session": session, "call": "c1",
		"tool": "get_order", "declared": map[string]string{"does": "reads"},
	}))

	var response struct{ Decision, Reason string }
	check.NoError(u.t, json.Unmarshal(u.runProgram(string(request)+"\n", "bizra-guard"), &response))
	if response.Decision != "allow" {
		u.t.Fatalf("the guard responded %+v, want allow", response)
	}
}
