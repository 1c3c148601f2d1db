package node

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// If there is too little free space, this must show in the response to a proof, in the status and in the metrics.
func TestStatus_ReportsLowDisk(t *testing.T) {
	check.E2E(t)

	dir, fed := newVoterDataDir(t)
	n, err := Start(t.Context(), Config{DataDir: dir, HTTP: "127.0.0.1:0", API: api.Config{Open: true}, Raft: region.Config{
		DiskFreeMin: 1 << 50,
		FreeSpace:   func(string) (region.DiskSpace, error) { return region.DiskSpace{Bytes: 1 << 30, Files: 1 << 20}, nil },
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}()

	awaitReady(t, n)
	k := &proofSubmitter{t: t, n: n, agent: fed.Operator("a", 0)}
	k.mustAccept(k.sign("agent.register", map[string]any{
		"region": "a", "agent_id": "x", "agent_type": "PAT",
		"public_key": hex.EncodeToString(publicKeyBytes(fed.Agent("x", 0).Key)), "owner": "o",
	}, ""))

	k.agent = fed.Agent("x", 0)
	proof := k.sign("session.open", map[string]any{"region": "a", "session": "of-an-agent"}, "")
	res, err := http.Post(n.HTTPAddress()+"/v1/proofs", wire.MediaJSON, bytes.NewReader(proof.Canonical()))
	if err != nil {
		t.Fatal(err)
	}

	body, err := io.ReadAll(res.Body)
	if err := errors.Join(err, res.Body.Close()); err != nil {
		t.Fatal(err)
	}
	if res.StatusCode != http.StatusServiceUnavailable || res.Header.Get("Retry-After") != "30" || !strings.Contains(string(body), "disk is nearly full: 1024 MiB free") {
		t.Errorf("%s, Retry-After %q: %s", res.Status, res.Header.Get("Retry-After"), body)
	}

	s, err := n.Status()
	if err != nil || s.Disk == nil || !s.Disk.Low || s.Disk.FreeBytes != 1<<30 || s.Disk.MinBytes != 1<<50 {
		text, _ := json.Marshal(s)
		t.Errorf("the status is %s: %v", text, err)
	}

	res, err = http.Get(n.HTTPAddress() + "/metrics")
	if err != nil {
		t.Fatal(err)
	}

	body, err = io.ReadAll(res.Body)
	const finding = `bizra_finding{code="disk-full",severity="fault"} 1`
	if err := errors.Join(err, res.Body.Close()); err != nil || !strings.Contains(string(body), finding) {
		t.Errorf("the metrics lack %s: %v", finding, err)
	}
}
