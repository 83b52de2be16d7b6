// A reporter for Node.js's test runner. For each test, it prints a line of JSON with the names of
// the test and its groups, whether it was skipped, and its error.
export default async function* report(events) {
  const names = [];
  for await (const { type, data } of events) {
    if (type === "test:start") {
      names.splice(data.nesting, Infinity, data.name);
    } else if (["test:pass", "test:fail"].includes(type) && data.details.type !== "suite") {
      const { error } = data.details;
      const text = error ? String(error.cause?.stack ?? error.message) : "";
      yield `${JSON.stringify([names, Boolean(data.skip), text])}\n`;
    }
  }
}
