package operate

// The finder's test starts a node, and the node imports this package. So that test is external.

const ReportsPerOwnerMax = perOwnerMax

var ReportQuery = reportQuery

// ExpireRepeatInterval makes the next round publish known passages again.
func (f *PassageFinder) ExpireRepeatInterval() { f.repeatAt = f.repeatAt.Add(-repeatInterval) }
