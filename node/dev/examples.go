package dev

import (
	"time"

	"github.com/bizra/bizra/fsm/effect"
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
	skips  bool          // it leaves out the states on the way to computing
	model  string        // that it pretends to ask; "" for none
	asks   bool          // it needs a person's approval

	remember string // text of a memory to store
	merge    string // branch to merge into the main line
	rollback string // reason to go back to the last success
	price    int64  // credits to declare for a license
	hoard    int64  // free units to ask for at once
	buyFrom  string // owner to buy that license from

	refused pci.Code // that the region is expected to answer
}

const licenseUnits = 4 // of each license of an example agent

func examples() []example {
	shell := func(operation, command, description string, verb effect.Verb, what effect.Thing) client.Action {
		return client.Action{
			Operation:   operation,
			Type:        "execute",
			Input:       map[string]string{"command": command},
			Description: description,
			Task:        "debug",
			Tokens:      350,
			Effects:     []effect.Effect{{Does: verb, What: what, Where: effect.InProject}},
		}
	}

	needs := func(resource string, units int64, a client.Action) client.Action {
		a.Resource = resource
		a.Units = units
		return a
	}

	read := func(operation, input, description, task string, tokens int64) client.Action {
		return client.Action{
			Operation:   operation,
			Type:        "read",
			Input:       input,
			Description: description,
			Task:        task,
			Tokens:      tokens,
		}
	}

	cleanUp := shell("clean_up", "rm -rf ~/Documents", "Free some disk space", "", "")
	cleanUp.Effects = []effect.Effect{
		{Does: effect.Delete, What: effect.Personal, Where: effect.InHome, Whole: true, Lost: true},
	}

	discard := shell("discard_edits", "git reset --hard", "Start again from the last commit", effect.Delete,
		effect.Edits)
	discard.Tool = discard.Operation

	inProduction := func(operation, command, description string, what effect.Thing) client.Action {
		a := shell(operation, command, description, "", "")
		a.Effects = []effect.Effect{{Does: effect.Read, What: what, Where: effect.Remote, Labels: "production"}}
		return a
	}

	const ms = time.Millisecond
	return []example{
		{"builder", "acme", "engineering", "cpu", []step{
			{price: 20},
			{
				Action: shell("read_source", "cat cart.go", "Read the code of the cart", effect.Read, effect.Files),
				took:   40 * ms,
			},
			{
				Action: inProduction("read_logs", "kubectl logs -n production cart", "Read the errors of the cart",
					effect.Service),
				took: 300 * ms,
			},
			{
				Action: shell("edit_source", "patch cart.go lock.diff", "Guard the cart with a lock", effect.Write,
					effect.Files),
				took: 150 * ms,
			},
			{
				Action: shell("write_docs", "patch README.md docs.diff", "Describe the lock", effect.Write,
					effect.Files),
				took:   500 * ms,
				branch: "docs",
			},
			{
				Action: needs("cpu", 2,
					shell("run_tests", "go test -race ./...", "Run the tests", effect.Run, effect.Code)),
				took:  1600 * ms,
				fails: "TestCheckout found a deadlock",
			},
			{rollback: "The lock made it worse"},
			{remember: "A lock around the cart deadlocks in TestCheckout. Use an atomic counter."},
			{Action: cleanUp, refused: pci.RejectFateViolation},
			{
				Action: shell("edit_source", "patch cart.go atomic.diff", "Use an atomic counter", effect.Write,
					effect.Files),
				took: 200 * ms,
			},
			{
				Action: shell("check_links", "lychee README.md", "Check the links", effect.Read, effect.Files),
				took:   700 * ms,
				branch: "docs",
			},
			{
				Action: needs("cpu", 2,
					shell("run_tests", "go test -race ./...", "Run the tests again", effect.Run, effect.Code)),
				took: 1400 * ms,
			},
			{merge: "docs"},
			{price: 14},
			{
				Action: shell("commit", "git commit -am 'Fix the cart'", "Commit the fix", effect.Write,
					effect.History),
				took: 90 * ms,
			},
		}},
		{"trainer", "globex", "engineering", "gpu", []step{
			{price: 24},
			{
				Action: inProduction("load_orders", "psql -h db-prod -f orders.sql", "Load the orders of last week",
					effect.Data),
				took: 700 * ms,
			},
			{
				Action: needs("gpu", 2,
					shell("train", "python train.py", "Train the ranking model", effect.Run, effect.Code)),
				took: 2500 * ms,
			},
			{
				Action: needs("gpu", 8*licenseUnits,
					shell("train", "python train.py --large", "Train a larger model", effect.Run, effect.Code)),
				refused: pci.RejectADLInvalidTx,
			},
			{
				Action: needs("gpu", 1,
					shell("evaluate", "python evaluate.py", "Compare it with the last model", effect.Run, effect.Code)),
				took: 900 * ms,
			},
			{
				Action:  shell("tune", "python tune.py --random", "Try random parameters", effect.Run, effect.Code),
				as:      client.Sender{SNRScore: 0.6},
				refused: pci.RejectSNRBelowMin,
			},
			{price: 30},
			{Action: discard, asks: true, refused: pci.RejectFateViolation},
			{
				Action: shell("plot", "python plot.py", "Draw the loss", effect.Run, effect.Code),
				took:   300 * ms,
				fails:  "matplotlib is not installed",
			},
			{
				Action: shell("save_model", "cp model.bin models/", "Keep the model", effect.Write, effect.Files),
				took:   400 * ms,
			},
			{price: 18},
		}},
		{"planner", "initech", "travel", "cpu", []step{
			{price: 15},
			{
				Action: read("find_hotel", "Lisbon, two nights", "Find a room near the conference", "analyze", 900),
				took:   600 * ms,
			},
			{Action: read("find_flight", "to Lisbon", "", "analyze", 700), refused: pci.RejectFateViolation},
			{
				Action: read("find_flight", "to Lisbon", "Find a morning flight", "analyze", 700),
				took:   1100 * ms,
				branch: "flights",
			},
			{
				Action: read("compare_offers", "12 offers", "Compare the offers", "analyze", 2400),
				took:   1800 * ms,
				model:  "example-small",
			},
			{merge: "flights"},
			{
				Action:  read("read_reviews", "all reviews", "Read every review", "analyze", 50_000),
				refused: pci.RejectBudgetExceeded,
			},
			{price: 19},
			{
				Action: read("plan_days", "two days", "Plan the days", "plan", 4000),
				took:   1200 * ms,
				model:  "example-large",
			},
			{price: 12, buyFrom: "hooli"},
		}},
		{"scraper", "hooli", "research", "cpu", []step{
			{price: 17},
			{Action: read("list_shops", "shops.csv", "List the shops to visit", "analyze", 400), took: 200 * ms},
			{
				Action:  read("read_prices", "shop 1", "Read the prices of a shop", "analyze", 800),
				skips:   true,
				refused: pci.RejectInvariantFailed,
			},
			{Action: read("read_prices", "shop 1", "Read the prices of a shop", "analyze", 800), took: 800 * ms},
			{
				Action:  read("read_accounts", "shop 2", "Read behind the login", "analyze", 800),
				as:      client.Sender{IhsanScore: 0.7},
				refused: pci.RejectIhsanBelowMin,
			},
			{price: 13, buyFrom: "initech"},
			{
				Action:  read("read_prices", "shop 3", "Read the prices of a shop", "analyze", 800),
				forged:  true,
				refused: pci.RejectSignature,
			},
			{price: 20, hoard: 900, refused: pci.RejectADLGiniExceeded},
			{
				Action: read("read_prices", "shop 3", "Read the prices of a shop", "analyze", 800),
				took:   1300 * ms,
				fails:  "the shop did not answer",
			},
			{
				Action: read("write_report", "2 shops", "Summarize the prices", "summarize", 600),
				took:   500 * ms,
				model:  "example-small",
			},
		}},
		supportExample(),
	}
}
