package root

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/bizra/bizra/storage/lake"
)

// export exports once, or with --every until the context ends. It prints the first result, and later ones only if they
// fail or add entries.
func (c *command) export(ctx context.Context, location string) error {
	first := true
	show := func(r lake.Report, err error) {
		if err != nil {
			fmt.Fprintf(c.errOut, "bizra-lake: export failed; retrying in %v: %v\n", c.every, err)
		} else if first || r.New > 0 {
			fmt.Fprintf(c.out, "%s: %d entries (%d new), up to %s\n",
				r.OriginLine, r.Entries, r.New, r.LogTime.Format(time.RFC3339))
		}

		if err != nil || !first {
			return
		}

		first = false
		if c.Document == nil {
			fmt.Fprintf(c.out,
				"federation document: digest %s, NOT VERIFIED: the first export took it from the node or backup. "+
					"Pass a trusted copy with --federation\n",
				r.Digest)
		}

		// A catalog must be attached first.
		if !strings.HasPrefix(location, "http://") && !strings.HasPrefix(location, "https://") {
			fmt.Fprintf(c.out,
				"\nQuery the table:\n  duckdb -c \"SELECT agent, outcome, "+
					"count(*) FROM iceberg_scan('%s') GROUP BY ALL ORDER BY ALL\"\n",
				r.Location)
		}
	}

	if c.every == 0 {
		r, err := lake.Export(ctx, c.Config)
		if err == nil {
			show(r, nil)
		} else if r.New > 0 || ctx.Err() != nil {
			err = fmt.Errorf("stopped with %d entries in the table; the next export will resume from there: %w",
				r.Entries, err)
		}
		return err
	}

	if c.metrics != "" {
		listener, err := net.Listen("tcp", c.metrics)
		if err != nil {
			return fmt.Errorf("--metrics: %w", err)
		}
		server := &http.Server{Handler: promhttp.Handler(), ReadTimeout: time.Minute, WriteTimeout: time.Minute}
		defer server.Close()
		go func() { _ = server.Serve(listener) }()
	}

	return lake.Follow(ctx, c.Config, c.every, prometheus.DefaultRegisterer, show)
}
