package marketcmd

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestPrintHolders_ShowsOnlyTodaysRecalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		holder := wire.Holder{
			Owner: "acme", Taxed: outcome.Time(time.Now().UnixMilli()), Licenses: []int64{7},
			Holdings: []wire.Holding{{Resource: "gpu", Units: 20, Floor: 21, Recalled: 19}},
		}

		for _, recalled := range []string{"19", "0"} {
			var out strings.Builder
			printHolders(&out, &wire.Holders{Holders: []wire.Holder{holder}})
			_, row, _ := strings.Cut(out.String(), "\n")
			check.Equal(t, row, "acme\t0\t0\tgpu\t20\t21\t"+recalled+"\t7\n")

			<-time.After(24 * time.Hour)
		}
	})
}
