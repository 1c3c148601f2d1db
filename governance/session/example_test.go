package session_test

import (
	"fmt"
	"log"

	"github.com/bizra/bizra/governance/session"
)

// An agent makes a tool call and reports its result. Each step names the tip that it extends, so a second step on an
// outdated tip is refused.
func Example() {
	// In a region, the hash of a node is the digest of the proof that made it.
	opened, called, finished := session.Hash{1}, session.Hash{2}, session.Hash{3}
	genesis := session.Open(session.Step{Type: session.Genesis, Session: "build-17", Agent: "builder", Digest: opened})

	running, err := genesis.Apply(&session.Step{
		Type:      session.Standard,
		StateHash: opened,
		Digest:    called,
		To:        session.Computing,
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(running.Last.State)

	done, err := running.Apply(&session.Step{
		Type:      session.Standard,
		StateHash: called,
		Digest:    finished,
		Previous:  session.ResultDone,
		To:        session.Active,
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(done.Last.State)

	_, err = done.Apply(&session.Step{Type: session.Standard, StateHash: opened, To: session.Computing})
	fmt.Println(err)
	// Output:
	// computing
	// active
	// REJECT_STATE_MISMATCH: state-hash-not-a-tip
}

// One step reports the result of a tool call and starts the next one.
func ExampleState_PathTo() {
	fmt.Println(session.Computing.PathTo(session.Computing, session.ResultDone))
	fmt.Println(session.Computing.PathTo(session.Computing, session.ResultFailed))
	// Output:
	// [validated committed active] true
	// [failed recovered active] true
}
