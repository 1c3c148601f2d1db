// Command auditor checks a record, and trusts only the federation document. It verifies bundles offline. With -node,
// it also executes a region's whole ledger again, and compares the results with the certificates.
//
// After the example go-agent has run:
//
//	go run ./examples/auditor -federation ~/.bizra-dev/federation.json bundle.json
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
)

func main() {
	trusted := flag.String("federation", "federation.json", "`file` of the federation document that you trust")
	node := flag.String("node", "", "`URL` of a node whose ledger to audit")
	flag.Parse()
	if *node == "" && flag.NArg() == 0 {
		log.Fatal("usage: auditor -federation FILE [-node URL] [BUNDLE...]")
	}

	// Whoever chooses this document can forge a record, so never take it from the node that you audit.
	document, err := os.ReadFile(*trusted)
	if err != nil {
		log.Fatal(err)
	}

	for _, path := range flag.Args() {
		if err := verifyBundle(document, path); err != nil {
			log.Fatalf("%s: %v", path, err)
		}
	}
	if *node != "" {
		if err := auditLedger(context.Background(), document, *node); err != nil {
			log.Fatal(err)
		}
	}
}

func verifyBundle(document []byte, path string) error {
	trust, err := verify.NewTrust(document, "")
	if err != nil {
		return err
	}
	data, err := os.ReadFile(path) //nolint:gosec // the user names the file
	if err != nil {
		return err
	}
	report, err := trust.Verify(data)
	if err != nil {
		return err
	}

	// The agent has chosen some of these words, so they are quoted.
	proved := verify.Summarize(report)
	fmt.Printf("%s is valid, signed %s\n  who:  %q\n  what: %q\n", path, proved.Signed, proved.Who, proved.What)
	return nil
}

func auditLedger(ctx context.Context, document []byte, node string) error {
	trusted, err := federation.Parse(document)
	if err != nil {
		return err
	}
	region, err := client.New(client.Config{URLs: []string{node}})
	if err != nil {
		return err
	}
	defer region.Close()

	// This store is in memory. For a large ledger, use `bizra ledger audit`, which keeps its progress on disk.
	report, err := audit.Run(ctx, audit.Config{Source: region, Store: store.NewMemory(), Document: trusted})
	if err != nil {
		return err
	}

	fmt.Printf("the ledger of region %s is valid: %d entries executed again\n", report.Region, report.Entries)
	return nil
}
