package root

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/storage/lake"
	"github.com/bizra/bizra/storage/lake/table"
)

func (c *command) verify(ctx context.Context, location string) error {
	names, failed := c.Lake.List(ctx)
	names = slices.DeleteFunc(names, func(n table.Name) bool {
		otherTable := c.only != "" && n.Table != c.only
		return n.Namespace != c.Document.Name || otherTable
	})
	if failed == nil && len(names) == 0 {
		return fmt.Errorf("%s has no table %s/%s: run `bizra-lake export` to create it",
			location, c.Document.Name, cmp.Or(c.only, "REGION"))
	}

	for _, name := range names {
		r, err := lake.Verify(ctx, c.Config, name)
		if errors.Is(err, lake.ErrOtherFormat) {
			fmt.Fprintf(c.out, "%s: the columns idx and entry are valid: %d entries, root %s\n",
				r.OriginLine, r.Entries, r.Root)
			err = fmt.Errorf("%w, so its other columns were NOT CHECKED: verify it with the release that wrote it", err)
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%q: %w", name.Namespace+"/"+name.Table, err))
			continue
		}
		newer := "To see how many newer entries exist, pass --node with a node in this region."
		if r.Attested > 0 {
			newer = fmt.Sprintf("It is %d entries behind the source's latest certificate.", r.Attested-r.Entries)
		}
		fmt.Fprintf(c.out,
			"%s: valid: %d entries, root %s\nThe table is complete only up to its certificate, dated %s. %s\n",
			r.OriginLine, r.Entries, r.Root, r.LogTime.Format(time.RFC3339), newer)
	}

	return failed
}
