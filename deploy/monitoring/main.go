// Command monitoring generates the Grafana dashboards in dashboards/.
//
//	go run .                                     # write them
//	go run . --check http://127.0.0.1:9090       # run every query on a Prometheus with a region and alerts.yaml
//
// This is a separate module, so the node does not depend on the Grafana and Prometheus libraries.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "monitoring:", err)
		os.Exit(1)
	}
}

func run() error {
	check := flag.String("check", "", "`URL` of a Prometheus; run the queries there instead")
	flag.Parse()
	if *check != "" {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
		defer stop()
		return checkQueries(ctx, *check, os.Stdout)
	}

	for _, b := range boards() {
		text, err := b.render()
		if err != nil {
			return err
		}
		if err := os.WriteFile(b.file(), text, 0o644); err != nil { //nolint:gosec // not a secret
			return err
		}
	}

	return nil
}
