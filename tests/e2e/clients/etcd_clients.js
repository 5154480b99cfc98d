// Exercises the etcd client for Node. The output must be the same for every server.
const { Etcd3 } = require("etcd3");

const say = (...words) => console.log(words.map((word) => JSON.stringify(word)).join(" "));

async function main() {
  const client = new Etcd3({ hosts: `http://${process.argv[2]}` });
  await client.put("n/a").value("1");
  await client.put("n/b").value("2");
  say("get", await client.get("n/a").string(), await client.get("n/none").string());
  say("prefix", await client.getAll().prefix("n/").sort("Key", "Descend").strings());
  const only = await client.if("n/a", "Value", "==", "1").then(client.put("n/a").value("3")).commit();
  say("transaction", only.succeeded, await client.get("n/a").string());

  const watcher = await client.watch().prefix("w/").create();
  const seen = new Promise((resolve) => {
    const all = [];
    const add = (kind) => (kv) => all.push([kind, kv.key.toString(), kv.value.toString()]) === 3 && resolve(all);
    watcher.on("put", add("put")).on("delete", add("delete"));
  });
  await client.put("w/a").value("1");
  await client.put("w/a").value("2");
  await client.delete().key("w/a");
  say("watch", await seen);
  await watcher.cancel();

  const lease = client.lease(30);
  await lease.put("l/a").value("1");
  await lease.keepaliveOnce();
  say("lease", await client.get("l/a").string());
  await lease.revoke();
  say("revoked", await client.get("l/a").string());

  const lock = client.lock("mutex");
  await lock.acquire();
  const other = await client.lock("mutex").acquire().then(() => "both", (error) => error.constructor.name);
  await lock.release();
  say("lock", other, await client.lock("mutex").do(() => "mine"));

  // A second candidate waits until the first resigns.
  const [one, two] = [client.election("node", 5), client.election("node", 5)];
  const elected = (campaign) => new Promise((resolve, reject) => campaign.on("elected", resolve).on("error", reject));
  const first = one.campaign("one");
  await elected(first);
  const second = two.campaign("two");
  const next = elected(second);
  say("election", await one.leader());
  const observer = await two.observe();
  await first.resign();
  await next;
  const leader = () => observer.leader() === "two" || new Promise((resolve) => observer.on("change", (value) => value === "two" && resolve(true)));
  say("next", await two.leader(), await leader());
  await observer.cancel();
  await second.resign();
  client.close();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
