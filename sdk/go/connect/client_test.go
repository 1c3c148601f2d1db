package connect_test

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
)

// test/sdk/test_submit.py runs this client and those of the other languages against a region.
func TestClient_ReturnsUndecidedProofForRetry(t *testing.T) {
	bodies := make(chan []byte, 8)
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- bytes.TrimSpace(body)
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer node.Close()

	t.Setenv(connect.InvitationEnv, "bz1 is not used, because the options name nodes")
	opts := connect.ClientOptions{Nodes: []string{node.URL, node.URL}, AgentID: "ada", RetriesMax: 1}
	agent, err := connect.NewClient(t.Context(), opts)
	if err != nil {
		t.Fatal(err)
	}
	defer agent.Close()

	payload, err := client.OpenPayload("s")
	if err != nil {
		t.Fatal(err)
	}
	proof, err := client.Complete(payload, agent.Sender, client.Context{Region: "eu"})
	if err != nil {
		t.Fatal(err)
	}

	_, err = agent.Submit(t.Context(), proof)
	undecided, isUndecided := errors.AsType[*connect.UndecidedError](err)
	if !isUndecided || undecided.Proof != proof || !errors.Is(err, connect.ErrUnreachable) {
		t.Fatalf("got %v, want an UndecidedError with the proof, which matches ErrUnreachable", err)
	}
	if len(bodies) != 2 || !bytes.Equal(<-bodies, proof.Submission()) || !bytes.Equal(<-bodies, proof.Submission()) {
		t.Error("the nodes did not get the same bytes twice")
	}
}
