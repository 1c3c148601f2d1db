package marketcmd

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/operate"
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

func TestLicenses_MarksUnpaidAndExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ago := func(d time.Duration) outcome.Time { return outcome.Time(time.Now().Add(-d).UnixMilli()) }
		license := func(number int64, owner string, age time.Duration) wire.License {
			return wire.License{
				Number: number, Owner: owner, Resource: "gpu", Quantity: 3, Price: market.Credit,
				Declared: ago(age), Lapses: ago(age - 24*time.Hour),
			}
		}
		licenses := []wire.License{
			license(0, "rich", time.Hour), license(1, "poor", time.Hour), license(2, "rich", 25*time.Hour),
		}
		holders := &wire.Holders{Holders: []wire.Holder{
			{Owner: "poor", Balance: 1, Taxed: ago(time.Hour)},
			{Owner: "rich", Balance: market.Credit, Taxed: ago(time.Hour)},
		}}

		var out strings.Builder
		opts := &marketLicensesOptions{unpaid: operate.ToListing(holders, licenses).Unpaid(time.Now().UnixMilli())}
		opts.print(&out, &wire.Licenses{Licenses: licenses})

		_, rows, _ := strings.Cut(out.String(), "\n")
		check.Equal(t, rows, "0\tgpu\t3\t1\t0.33\trich\t2000-01-01T23:00:00Z\n"+
			"1\tgpu\t3\t1\t0.33\tpoor\tunpaid\n"+
			"2\tgpu\t3\t1\t0.33\trich\texpired\n")
	})
}

func TestRounded_NeverOverstatesOrHidesAnAmount(t *testing.T) {
	for micro, want := range map[int64]string{0: "0", 9_999: "<0.01", 10_000: "0.01", 1_491_898_412: "1491.89"} {
		check.Equal(t, market.FormatRounded(micro), want)
	}
}
