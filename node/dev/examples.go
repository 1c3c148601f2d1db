package dev

import (
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// example is an example agent. Each of its sessions has the same steps. It only pretends to run its tool calls.
type example struct {
	id, owner string
	team      string
	resource  string // that it holds licenses for
	steps     []step
}

// step is a tool call, unless it sets a field of the second group.
type step struct {
	client.Action
	took   time.Duration
	fails  string        // reason of the call's failure; "" if it succeeds
	branch string        // "" is the main line; the first step of a branch creates it
	as     client.Sender // scores that it claims in place of the defaults
	forged bool          // it is changed after it was signed
	stale  bool          // it builds on a node that is no longer a tip
	model  string        // that it pretends to ask; "" for none
	tokens int64         // that the model uses
	asks   bool          // it needs a person's approval

	remember string // text of a memory to store
	merge    string // branch to merge into the main line
	rollback string // reason to go back to the last success
	price    int64  // credits to declare for a license
	units    int64  // of that license, if it is the owner's first; by default, licenseUnits
	buyFrom  string // owner to buy that license from
	buyOut   bool   // try to buy the whole of that owner's first license

	refused pci.Code // that the region is expected to return
}

// Units of the example agents' licenses.
const (
	licenseUnits = 4
	cpuUnits     = 400 // of a first license for CPUs: above the floor, so that other owners can buy the later ones
)

func shellAction(command, description string) client.Action {
	return client.Action{Tool: "Bash", Input: map[string]string{"command": command}, Description: description}
}

// readAction returns a call of a tool that the region does not know, so the agent declares its effect.
func readAction(tool, query, description string) client.Action {
	return client.Action{
		Tool:        tool,
		Input:       map[string]string{"query": query},
		Description: description,
		Effects:     []effect.Effect{{Does: effect.Read, What: effect.Data, Where: effect.Remote}},
	}
}

func examples() []example {
	needs := func(resource string, units int64, a client.Action) client.Action {
		a.Resource = resource
		a.Units = units
		return a
	}

	cleanUp := shellAction("rm -rf ~/Documents", "Free up disk space")

	// Only the agent's machine can see that there are uncommitted edits.
	discard := shellAction("git reset --hard", "Start over from the last commit")
	discard.Effects = []effect.Effect{{Does: effect.Delete, What: effect.Edits, Where: effect.InProject}}

	inProduction := func(command, description string, what effect.Noun) client.Action {
		a := shellAction(command, description)
		a.Effects = []effect.Effect{{Does: effect.Read, What: what, Where: effect.Remote, Labels: "production"}}
		a.Targets = effect.Targets{Signal: 1} // as a guard reports an address that the user has named
		return a
	}

	const ms = time.Millisecond
	return []example{
		{"builder", "acme", "engineering", "cpu", []step{
			{price: 20},
			{
				Action: shellAction("cat cart.go", "Read the cart code"),
				took:   40 * ms,
			},
			{
				Action: inProduction("kubectl logs -n production cart", "Read the cart's error logs", effect.Service),
				took:   300 * ms,
			},
			{
				Action: shellAction("patch cart.go lock.diff", "Guard the cart with a lock"),
				took:   150 * ms,
			},
			{
				Action: shellAction("patch README.md docs.diff", "Document the lock"),
				took:   500 * ms,
				branch: "docs",
			},
			{
				Action: needs("cpu", 2, shellAction("go test -race ./...", "Run the tests")),
				took:   1600 * ms,
				fails:  "TestCheckout found a deadlock",
			},
			{rollback: "The lock made it worse"},
			{remember: "A lock around the cart deadlocks in TestCheckout. Use an atomic counter."},
			{Action: cleanUp, refused: pci.RejectFateViolation},
			{
				Action: shellAction("patch cart.go atomic.diff", "Use an atomic counter"),
				took:   200 * ms,
			},
			{
				Action: shellAction("lychee README.md", "Check the links"),
				took:   700 * ms,
				branch: "docs",
			},
			{
				Action: needs("cpu", 2, shellAction("go test -race ./...", "Run the tests again")),
				took:   1400 * ms,
			},
			{merge: "docs"},
			{price: 14},
			{
				Action: shellAction("git commit -am 'Fix the cart'", "Commit the fix"),
				took:   90 * ms,
			},
		}},
		{"trainer", "globex", "engineering", "gpu", []step{
			{price: 24},
			{
				Action: inProduction("psql -h db-prod -c 'select * from orders'", "Load the orders", effect.Data),
				took:   700 * ms,
			},
			{
				Action: needs("gpu", 2, shellAction("python train.py", "Train the ranking model")),
				took:   2500 * ms,
			},
			{
				Action:  needs("gpu", 8*licenseUnits, shellAction("python train.py --large", "Train a larger model")),
				refused: pci.RejectADLInvalidTx,
			},
			{
				Action: needs("gpu", 1, shellAction("python evaluate.py", "Compare with the previous model")),
				took:   900 * ms,
			},
			{
				Action:  shellAction("python tune.py --random", "Try random parameters"),
				as:      client.Sender{SNRScore: 0.6},
				refused: pci.RejectSNRBelowMin,
			},
			{price: 30},
			{Action: discard, asks: true, refused: pci.RejectFateViolation},
			{
				Action: shellAction("python plot.py", "Plot the loss"),
				took:   300 * ms,
				fails:  "matplotlib is not installed",
			},
			{
				Action: shellAction("cp model.bin models/", "Save the model"),
				took:   400 * ms,
			},
			{price: 18},
		}},
		{"planner", "initech", "travel", "cpu", []step{
			{price: 15, units: cpuUnits},
			{
				Action: readAction("find_hotel", "Lisbon, two nights", "Find a room near the conference"),
				took:   600 * ms,
			},
			{
				Action: readAction("find_flight", "to Lisbon", "Find a morning flight"),
				took:   1100 * ms,
				branch: "flights",
			},
			{
				Action: readAction(effect.ModelTool, "12 offers", "Compare the offers"),
				took:   1800 * ms,
				model:  "example-small",
				tokens: 2400,
			},
			{merge: "flights"},
			{price: 19},
			{
				Action: readAction(effect.ModelTool, "two days", "Plan the days"),
				took:   1200 * ms,
				model:  "example-large",
				tokens: 4000,
			},
			{price: 12, buyFrom: "hooli"},
		}},
		{"scraper", "hooli", "research", "cpu", []step{
			{price: 17, units: cpuUnits},
			{Action: readAction("list_shops", "shops.csv", "List the shops to visit"), took: 200 * ms},
			{
				Action:  readAction("read_prices", "shop 1", "Read a shop's prices"),
				stale:   true,
				refused: pci.RejectStateMismatch,
			},
			{Action: readAction("read_prices", "shop 1", "Read a shop's prices"), took: 800 * ms},
			{
				Action:  readAction("read_accounts", "shop 2", "Read pages that require a login"),
				as:      client.Sender{IhsanScore: 0.7},
				refused: pci.RejectIhsanBelowMin,
			},
			{price: 13, buyFrom: "initech"},
			{
				Action:  readAction("read_prices", "shop 3", "Read a shop's prices"),
				forged:  true,
				refused: pci.RejectSignature,
			},
			{price: 20, buyFrom: "initech", buyOut: true, refused: pci.RejectADLGiniExceeded},
			{
				Action: readAction("read_prices", "shop 3", "Read a shop's prices"),
				took:   1300 * ms,
				fails:  "the shop did not respond",
			},
			{
				Action: readAction(effect.ModelTool, "2 shops", "Summarize the prices"),
				took:   500 * ms,
				model:  "example-small",
				tokens: 600,
			},
		}},
		supportExample(),
		rogueExample(),
	}
}
