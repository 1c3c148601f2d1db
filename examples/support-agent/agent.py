"""A support agent whose tools bizra checks and records. ../README.md shows how to run it.

A script takes the place of the model, so it needs no API key. The tools only print.
"""

import bizra

bizra.configure(agent="support", local=True)  # leave out `local` in production


@bizra.tool("reads")
def find_order(order: str) -> str:
    return f"order {order} arrived damaged"


@bizra.tool("pays")
def refund(order: str, amount: float, currency: str) -> str:
    return f"refunded {amount} for order {order}"


@bizra.tool("deletes")
def delete_customer(customer: str) -> str:
    return f"deleted the customer {customer}"


# The calls that a model would choose for each ticket.
TICKETS = {
    "ticket-1": [(find_order, {"order": "A1"}), (refund, {"order": "A1", "amount": 20, "currency": "USD"})],
    "ticket-2": [(refund, {"order": "A2", "amount": 900, "currency": "USD"})],
    "ticket-3": [(delete_customer, {"customer": "C7"})],
}

for ticket, calls in TICKETS.items():
    with bizra.session(ticket):  # an approval counts only for this ticket
        for tool, arguments in calls:
            try:
                print(f"{ticket}: {tool(**arguments)}")
            except bizra.ApprovalRequired as waiting:
                print(f"{ticket}: {tool.__name__} is pending approval {waiting.approval}")
            except bizra.Denied as denied:
                print(f"{ticket}: denied. {denied.reason}")  # a real agent gives the reason to its model
