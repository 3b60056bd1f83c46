// The list of shares.

import { call } from "../api.js";
import { address, button, card, link, meter, paged, table } from "../widgets.js";
import { addShare } from "./share_form.js";

/** @type {import("../main.js").View<import("../widgets.js").Page<import("../main.js").TableRow>>} */
export const shares = {
  title: () => "Shares",
  load: ({ query }) => call({ shares: query }),
  actions: (_, { overview }) =>
    overview.role === "administrator" && button("Add share", () => addShare(overview), "primary"),
  render(page, context) {
    const rows = page.rows.map(({ id, cells: [name, directory, isAvailable, free], problems, space }) => {
      const title = context.overview.role === "administrator" ? link(address("share", { name: id }), name) : name;
      return { key: id, cells: [title, directory, isAvailable, free, space && meter(space)], problems };
    });
    return card(
      "",
      null,
      paged(
        context,
        page,
        table("shares", ["Share", "Directory", "Continuously available", "Free", "Use of its limit"], rows),
      ),
    );
  },
};
