"""Lists all rows, in the order in which a run measures them."""

from measure import (
    clients,
    cluster_figures,
    disk_figures,
    everyday_figure,
    herd_figure,
    large_table_figures,
    redis_figures,
    steady_figures,
)

FIGURES = (
    everyday_figure.FIGURE,
    *steady_figures.FIGURES,
    *large_table_figures.FIGURES,
    *redis_figures.FIGURES,
    *disk_figures.FIGURES,
    *cluster_figures.FIGURES,
    herd_figure.FIGURE,
    *clients.figures(),
)
