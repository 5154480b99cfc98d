import tenure


def bill(leadership: tenure.Leadership) -> None:
    while leadership.sleep(1):
        print("token", leadership.token, "works", flush=True)


campaign = tenure.campaign("billing")
with campaign.close_on_signal():
    campaign.lead(bill)
